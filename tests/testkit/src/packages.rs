//! The real Debian packages, made with cargo-deb of programs that are already built.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

/// The names of all packages.
pub const BOTH: &[&str] = &["gossipd", "gossipd-services"];
/// Programs that are needed to make packages.
pub const PROGRAMS: &[&str] = &["cargo-deb", "strip", "gzip", "dpkg", "dpkg-shlibdeps"];

const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// Makes the packages `$@` of the checkout in the current folder. cargo-deb takes the programs from `release`.
const BUILD: &str = r#"
release=$CARGO_TARGET_DIR/release
mkdir -p "$release"
for package; do
  if [ "$package" = gossipd ]; then
    for program in gossipd gossipctl; do
      strip -o "$release/$program" "$PROGRAMS/$program"
      "$PROGRAMS/$program" generate "$release/dist"
    done
    gzip -9n "$release"/dist/man/*.1
  else
    strip -o "$release/gossipctl-service" "$PROGRAMS/gossipctl-service"
  fi
  # The system's gzip is far quicker than the compressor in a debug build of cargo-deb.
  cargo-deb deb --package "$package" --no-build --offline --fast --quiet --compress-type gzip --compress-system --output "$OUT/"
done
rm -r "$CARGO_TARGET_DIR"
cp deploy/install.sh "$OUT"
cd "$OUT"
sha256sum -- *.deb >SHA256SUMS"#;

/// A folder like that of `deploy/build-packages.sh`, without the tarball.
#[derive(Debug)]
pub struct Packages {
    dir: TempDir,
}

impl Packages {
    /// Packs the programs in the folder `programs` with the units and scripts of this checkout.
    pub fn present(programs: &Path, names: &[&str]) -> Self {
        Self::build(Path::new(CHECKOUT), programs, names)
    }

    /// Packs the released programs with the units and scripts of their commit, which has to be in the git history.
    pub fn released(programs: &Path) -> Self {
        let source = tempfile::tempdir().unwrap();
        let unpack =
            r#"git archive -o "$0/tar" "$(sed -n 's/^commit=//p' .ci/released-programs)"; tar -xf "$0/tar" -C "$0""#;
        run(Command::new("sh").args(["-ec", unpack]).arg(source.path()).current_dir(CHECKOUT));
        Self::build(source.path(), programs, BOTH)
    }

    fn build(source: &Path, programs: &Path, names: &[&str]) -> Self {
        let packages = Self { dir: tempfile::tempdir().unwrap() };
        fs::create_dir(packages.folder()).unwrap();

        let mut build = Command::new("sh");
        build.args(["-ec", BUILD, "sh"]).args(names).current_dir(source);
        build.env("CARGO_TARGET_DIR", packages.dir.path().join("target"));
        run(build.env("PROGRAMS", programs).env("OUT", packages.folder()));
        packages
    }

    /// The folder with the `.deb` files, `SHA256SUMS` and `install.sh`.
    pub fn folder(&self) -> PathBuf {
        self.dir.path().join("packages")
    }

    /// The file of one package.
    pub fn file(&self, name: &str) -> PathBuf {
        let mut files = fs::read_dir(self.folder()).unwrap().map(|entry| entry.unwrap().path());
        files.find(|file| file.file_name().unwrap().to_str().unwrap().starts_with(&format!("{name}_"))).unwrap()
    }
}

#[track_caller]
fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
