//! The Debian package: installation, and removal of what the agent has set up.

use testkit::packages::Packages;

use crate::cluster::{present_programs, unmet_requirement};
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
    let packages = Packages::present(present_programs(), &["gossipd-services"]);
    std::fs::copy(packages.file("gossipd-services"), dir.join("package.deb")).unwrap();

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
