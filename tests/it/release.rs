//! The scripts of a release, with the real manual and signatures. Stand-ins replace the builds of the programs and of the playground.

use crate::harness::{Output, command};
use crate::install::{SITE, SOURCE, start_object_store};
use crate::sandbox::{Sandbox, can_use_namespaces, has_programs};

const TOOLS: &[&str] =
    &["apt-get", "apt-ftparchive", "gpg", "gpgv", "curl", "python3", "mdbook", "git", "ip", "nsenter"];

/// Makes `/run/source`, a checkout that builds empty packages, and a key.
const CHECKOUT: &str = r#"
mkdir -p /run/source/playground /run/site /run/bin /run/systemd/system; cd /run/source; git init --quiet
cp -R "$SOURCE/deploy" "$SOURCE/Cargo.toml" .; ln -sf "$SOURCE/deploy/release/manual.py" deploy/release
stand_in() { { echo '#!/bin/sh -e'; cat; } >$1; chmod +x $1; }
echo 'mkdir -p $1; touch $1/index.html' | stand_in playground/build.sh
stand_in deploy/build-packages.sh <<'end'
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml | head -n 1); mkdir -p $3 /run/empty/DEBIAN; cd $3
printf 'Package: gossipd\nVersion: %s-1\nArchitecture: %s\nMaintainer: %s\nDescription: empty\n' $version $(dpkg --print-architecture) "$2" >/run/empty/DEBIAN/control
dpkg-deb --build /run/empty .; sed -i 's/^Package: .*/Package: gossip-sim/' /run/empty/DEBIAN/control
dpkg-deb --build /run/empty .; touch gossipd-$version.tar.gz; sha256sum gossip* >SHA256SUMS
end
for tool in cargo cargo-deb zig clang readelf rustc; do echo 'echo /run' | stand_in /run/bin/$tool; done
for tool in docker systemctl; do echo 'exit 1' | stand_in /run/bin/$tool; done
stand_in /run/bin/gh <<'end'
to=/run/site/releases/download/$3; mkdir -p $to; cat >/run/notes
for word; do [ ! -f "$word" ] || cp "$word" $to; done
end
ln -s "$MDBOOK" /run/bin; mkdir -m 700 $GNUPGHOME
gpg --batch --quiet --passphrase '' --quick-generate-key test@example.org ed25519 sign never
"#;

struct Publisher(Sandbox);

impl Publisher {
    fn new() -> Self {
        let publisher = Self(Sandbox::new(&[], "ip link set lo up; mkdir /run/source"));
        let mdbook = Output::of(command("sh").args(["-c", "command -v mdbook"])).ok();
        publisher.run(&format!("SOURCE={SOURCE} MDBOOK={mdbook}{CHECKOUT}"));
        start_object_store(&publisher.0);
        publisher
    }

    fn sh(&self, script: &str) -> Output {
        let variables = format!("PATH=/run/bin:$PATH GNUPGHOME=/run/keys SITE={SITE} KEY=test@example.org");
        self.0.sh(&format!("export {variables}; cd /run/source\n{script}"))
    }

    #[track_caller]
    fn run(&self, script: &str) -> String {
        let output = self.sh(script);
        assert_eq!(output.code, 0, "{output:#?}");
        output.stdout
    }

    /// Runs the workflow's lines that call these scripts, for the tag of a version.
    #[track_caller]
    fn run_workflow(&self, version: &str, scripts: &[&str]) {
        let workflow = std::fs::read_to_string(format!("{SOURCE}/.github/workflows/release.yml")).unwrap();
        let lines = workflow.lines().filter(|line| scripts.iter().any(|script| line.contains(script)));
        let lines: Vec<_> = lines.map(|line| line.trim().trim_start_matches("- run: ")).collect();
        assert_eq!(lines.len(), scripts.len());
        self.run(&format!(
            "sed -i 's/^version = .*/version = \"{version}\"/' Cargo.toml; CONTACT=\"Test <$KEY>\"
             GITHUB_REF_NAME=v{version} GITHUB_SERVER_URL=${{SITE%/*}} GITHUB_REPOSITORY=${{SITE##*/}}\n{}",
            lines.join("\n")
        ));
    }

    #[track_caller]
    fn installs(&self, line: &str, version: &str) {
        let said = self.run(&format!("{line} --dry-run"));
        assert!(said.contains(&format!("would install gossipd {version}")), "{said}");
    }
}

#[test]
#[ignore = "needs root and tools"]
fn earlier_version_stays_installable_after_a_correction() {
    if !can_use_namespaces(TOOLS) {
        return;
    }
    let publisher = Publisher::new();
    for version in ["1.0.0", "1.1.0", "1.0.1"] {
        publisher.run_workflow(version, &["fetch-site.sh", "deploy/release.sh"]);
        publisher.run("cp -R site/. /run/site; rm -r site");
    }
    for (option, version) in [("--version 1.0.0", "1.0.0"), ("--version 1.0.1", "1.0.1"), ("", "1.1.0")] {
        publisher.installs(&format!("curl -fsSL $SITE/install.sh | sh -s -- {option}"), version);
    }

    assert_eq!(publisher.run("grep -c '^Package: gossip-sim' /run/site/1.0/Packages"), "2\n");

    // Nothing is signed again that the key has not signed before.
    for (damage, words) in [
        ("echo >>gossipd-1.0.0.tar.gz", "has changed files"),
        ("sha256sum gossipd* >SHA256SUMS", "is not signed by"),
        ("rm SHA256SUMS; echo 403 >/run/absent", "the published versions are unknown"),
    ] {
        let fetch = format!("(cd /run/site/1.0; {damage}); deploy/release/fetch-site.sh $SITE 1.0.2 $KEY site");
        publisher.sh(&fetch).fails(1, &[words]);
        assert!(!publisher.0.path("/run/source/site").exists());
    }
}

#[test]
#[ignore = "needs root and tools"]
fn release_on_github_installs_from_its_address_and_from_a_folder() {
    if !can_use_namespaces(TOOLS) {
        return;
    }
    let publisher = Publisher::new();
    publisher.run_workflow("1.0.0", &["github.sh build", "github.sh publish"]);
    publisher.sh("deploy/release/github.sh build $SITE v1.0.1 out").fails(1, &["tag this commit v1.0.0"]);
    let newest = "git tag v1.10.0 $(git hash-object -w Cargo.toml); for tag in v1.9.1 v1.10.0; do deploy/release/github.sh is-newest $tag; done";
    assert_eq!(publisher.run(newest), "false\ntrue\n");

    let url = format!("{SITE}/releases/download/v1.0.0");
    let line = format!("{} -s --", publisher.run("head -n 1 /run/notes").trim());
    publisher.installs(&line, "1.0.0");
    publisher.installs(&format!("sh deploy/install.sh --packages {url}/"), "1.0.0");
    publisher.run("echo | tee -a /run/site/releases/download/*/*.deb");
    publisher.sh(&format!("{line} --dry-run")).fails(1, &["does not have the checksum"]);
    publisher.installs("sh out/files/install.sh", "1.0.0");

    let page = publisher.run("cat out/pages/manual/index.html");
    for text in [&format!("{line} \\\n    --init"), "href=\"../playground/index.html\"", "language-console wrap"] {
        assert!(page.contains(text), "{text}");
    }
    assert_eq!(publisher.sh("grep -rlE '[$]SITE|no download yet|no public site' out/pages").stdout, "");
}

#[test]
#[ignore = "needs gpg, sed, awk and grep"]
fn release_refuses_to_run_without_its_inputs() {
    if !has_programs(&["gpg", "sed", "awk", "grep"]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let all = [["--site", SITE], ["--key", "test@example.org"], ["--contact", "Test <test@example.org>"]];
    let release = |options: Vec<&str>| {
        let mut release = command(format!("{SOURCE}/deploy/release.sh"));
        Output::of(release.args(options).arg(dir.path().join("site")).env("GNUPGHOME", dir.path()))
    };
    for missing in all {
        release(all.into_iter().filter(|option| *option != missing).flatten().collect()).fails(2, &[missing[0]]);
    }
    release(all.concat()).fails(1, &["no secret key 'test@example.org'"]);
    assert!(!dir.path().join("site").exists());
}
