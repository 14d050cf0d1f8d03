//! The Debian package: installation, and removal of what the agent has set up.

use std::path::Path;
use std::process::Command;

use crate::cluster::unmet_requirement;
use crate::hosts::Namespace;
use crate::skip::skip;

#[test]
fn package_installs_upgrades_and_removes_cleanly() {
    let tools = ["cargo-deb --version", "strip --version", "dpkg --version", "systemd-analyze --version"];
    if let Some(reason) = unmet_requirement(&tools) {
        return skip(&reason);
    }
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let program = env!("CARGO_BIN_EXE_gossipctl-service");
    std::fs::create_dir(dir.join("release")).unwrap();
    let stripped = Command::new("strip").arg("-o").arg(dir.join("release/gossipctl-service")).arg(program).status();
    assert!(stripped.unwrap().success());
    let mut build = Command::new("cargo-deb");
    build.args(["deb", "--no-build", "--offline", "--fast", "--quiet", "--output"]).arg(dir.join("package.deb"));
    build.env("CARGO_TARGET_DIR", dir).current_dir(Path::new(env!("CARGO_MANIFEST_DIR")));
    let built = build.output().unwrap();
    assert!(built.status.success(), "{built:?}");

    let host = Namespace::new().unwrap();
    let shown = dir.display();
    let cover = format!(
        "mount -t tmpfs run /run
         for covered in etc usr var; do
           mkdir -p {shown}/$covered/upper {shown}/$covered/work
           mount -t overlay -o lowerdir=/$covered,upperdir={shown}/$covered/upper,workdir={shown}/$covered/work none /$covered
         done"
    );
    host.sh(&cover).unwrap();
    host.sh(&format!("dpkg-deb --field {shown}/package.deb Depends | grep 'nftables (>= 0.9.9)'")).unwrap();
    // gossipd is another package.
    host.sh(&format!("dpkg --force-depends --install {shown}/package.deb")).unwrap();
    host.sh(
        "gossipctl-service --version && systemd-analyze verify --man=no /lib/systemd/system/gossipd-services.service",
    )
    .unwrap();
    host.sh("test -L /etc/systemd/system/multi-user.target.wants/gossipd-services.service").unwrap();
    // An upgrade keeps the network of running containers, and a removal does not.
    let install_again = format!("dpkg --force-depends --install {shown}/package.deb && ip link show gossipd0");
    host.sh(&format!("ip link add gossipd0 type bridge && {install_again}")).unwrap();
    host.sh("dpkg --purge gossipd-services").unwrap();
    host.sh("! test -e /usr/bin/gossipctl-service && ! ip link show gossipd0").unwrap();
}
