//! `deploy/container` on a real Docker Engine, with a base image that the test imports.

use std::fs;
use std::path::Path;

use testkit::services::cluster::{Cluster, unmet_requirement};
use testkit::services::engine::{Engine, pack};

use crate::harness::{GOSSIPD, present_programs, wait_for};
use crate::package::{PACKAGE, PROGRAMS};
use crate::sandbox::has_programs;
use crate::skip::skip;

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/container");

fn build_image(engine: &Engine<'_>, dir: &Path) {
    let (base, context) = (dir.join("base"), dir.join("context"));
    // Only for its libraries.
    pack(GOSSIPD.as_ref(), &base);
    fs::remove_file(base.join(GOSSIPD.trim_start_matches('/'))).unwrap();
    let programs = ["/bin/sh", "/bin/mkdir", "/bin/chown", "/bin/tar", "/usr/bin/dpkg-deb", "/bin/busybox"];
    let [.., archive] = programs.map(|program| pack(program.as_ref(), &base));
    engine.run(&format!("import {archive} base"));
    fs::create_dir(&context).unwrap();
    fs::copy(&PACKAGE.1, context.join("gossipd_0_all.deb")).unwrap();
    engine.run(&format!("build -t gossipd --build-arg BASE=base -f {FILES}/Dockerfile {} >&2", context.display()));
}

#[track_caller]
fn wait_for_text(engine: &Engine<'_>, line: &str, text: &str) {
    wait_for(text, || {
        let printed = engine.run(&format!("{line} 2>&1 || true"));
        if printed.contains(text) { Ok(()) } else { Err(printed) }
    });
}

#[test]
#[ignore = "needs root and tools"]
fn containers_form_a_cluster_without_root_and_get_udp_behind_a_published_port() {
    let programs = present_programs();
    if let Some(reason) = unmet_requirement(programs, &["dockerd --version", "busybox true", "docker-compose version"])
    {
        return skip(&reason);
    }
    if !has_programs(PROGRAMS) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::of(dir.path(), programs, 2);
    let (manager, host) = (&cluster.hosts[0], cluster.add_bare_host(dir.path(), 3));
    let engine = Engine::start(&host);
    build_image(&engine, dir.path());
    engine.run("run --detach --name idle gossipd");
    wait_for_text(&engine, "logs idle", "waits for 'gossipctl init' or 'gossipctl join'");

    let token = engine.run("exec idle sh -c 'cd /run/gossipd; gossipctl prepare . >&2; busybox cat founder-token'");
    let compose = format!("docker-compose -H unix://{}/docker/sock -f {FILES}/compose.yaml", host.dir.display());
    for variable in [format!("GOSSIPD_JOIN_TOKEN={token}"), String::new()] {
        host.namespace.sh(&format!("{variable} {compose} up --detach")).unwrap();
        let first = engine.run("ps -q --filter name=node1");
        wait_for_text(&engine, &format!("exec {first} gossipctl status"), "3 of 3 reachable");
        assert_eq!(engine.run(&format!("exec {first} busybox id -u")), "7946");
        host.namespace.sh(&format!("{compose} down")).unwrap();
    }

    let token = manager.ctl("join-token -q worker");
    let start = |ports: &str| {
        let _ = engine.try_run("rm -f node");
        let options = format!("--name node -v state:/var/lib/gossipd {ports} -e GOSSIPD_JOIN_TOKEN={}", token.trim());
        let flags = "--hostname boxed --seed 10.130.0.1 --listen-addr eth0 --advertise-addr 10.130.0.3 --label rack=r7";
        engine.run(&format!("run --detach {options} gossipd gossipd run {flags}"));
    };
    // The second container meets what the kernel remembers of the first.
    for _ in 0..2 {
        start("-p 7946:7946/tcp -p 7946:7946/udp");
        wait_for("answers over UDP", || {
            if engine.run("exec node gossipctl status 2>&1 || true").contains("conntrack") {
                host.namespace.sh("conntrack -D -p udp --dport 7946")?;
            }
            engine.try_run("exec node gossipctl doctor >&2")
        });
    }
    assert!(manager.ctl("node inspect boxed").contains("r7"));
}
