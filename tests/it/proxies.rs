//! Real proxies with files that `gossipctl render` keeps up to date.

use std::net::SocketAddr;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _};
use std::process::Stdio;

use nix::sys::signal::Signal;

use crate::harness::{
    Node, Output, Running, command, disable, form_cluster, free_port, is_root, start_cluster, unique_ip, wait_for,
};
use crate::sandbox::has_programs;
use crate::web::{Program, WebServer, get, proxy_commands};

/// The body of a successful answer.
fn ask(addr: SocketAddr) -> Result<String, String> {
    match get(addr, "/") {
        Ok(response) if response.status == 200 => Ok(response.body),
        other => Err(format!("{other:?}")),
    }
}

/// Waits until exactly these nodes answer through the proxy, in 12 requests without an error.
#[track_caller]
fn expect(proxy: SocketAddr, expected: &[&str]) {
    wait_for(&format!("{expected:?} to answer"), || {
        let mut names = (0..12).map(|_| ask(proxy)).collect::<Result<Vec<_>, _>>()?;
        names.sort();
        names.dedup();
        if names == expected { Ok(()) } else { Err(format!("{names:?}")) }
    });
}

/// Starts a proxy, follows three services with it, and ends them in different ways.
fn follows_the_cluster(template: &str) {
    const NAMES: [&str; 3] = ["one", "two", "three"];
    let mut nodes = start_cluster(&NAMES);
    let port = free_port(unique_ip());
    let mut servers: Vec<_> =
        NAMES.iter().zip(&nodes).map(|(name, node)| WebServer::start((node.ip, port), 200, name)).collect();
    for node in &nodes {
        node.ctl(&["endpoint", "add", "web", "--port", &port.to_string()]).ok();
    }
    let dir = tempfile::tempdir().unwrap();
    let rendered = dir.path().join("rendered.cfg");
    let output = rendered.to_str().unwrap();
    let ip = unique_ip();
    let proxy = SocketAddr::from((ip, free_port(ip)));
    let (start, reload) = proxy_commands(template, dir.path(), &rendered, proxy);
    if template == "haproxy" {
        let advice = "option redispatch 1\n    retry-on all-retryable-errors\n";
        assert!(include_str!("../../docs/proxies.md").contains(advice));
        let config = std::fs::read_to_string(dir.path().join(template)).unwrap();
        std::fs::write(dir.path().join(template), config.replace("mode http", &format!("mode http\n  {advice}")))
            .unwrap();
    }
    let once = ["render", "--template", template, "--service", "web", "--output", output];
    nodes[0].ctl(&[&once[..], &["--once"]].concat()).ok();
    let _proxy = Program::start(&start);
    let pid_file = format!("{}/{template}.pid", dir.path().display());
    let mut render = nodes[0].ctl_command(&[&once[..], &["--exec", &reload, "--pid-file", &pid_file]].concat());
    let _render = Running(render.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    expect(proxy, &["one", "three", "two"]);
    disable(&nodes[1], &["web"]);
    expect(proxy, &["one", "three"]);
    nodes[1].ctl(&["endpoint", "enable", "web"]).ok();
    expect(proxy, &["one", "three", "two"]);
    // A host goes.
    drop(servers.pop());
    for _ in 0..12 {
        ask(proxy).expect("the proxy tries another endpoint");
    }
    nodes[2].signal(Signal::SIGKILL);
    wait_for("the file without the killed node", || {
        let text = std::fs::read_to_string(&rendered).map_err(|error| error.to_string())?;
        if text.contains(&nodes[2].ip.to_string()) { Err(text) } else { Ok(()) }
    });
    expect(proxy, &["one", "two"]);
    // The daemon of the proxy's host restarts: nothing changes, and later changes are followed.
    let before = std::fs::read_to_string(&rendered).unwrap();
    nodes[0].kill_and_restart();
    assert_eq!(std::fs::read_to_string(&rendered).unwrap(), before);
    disable(&nodes[1], &["web"]);
    expect(proxy, &["one"]);
}

/// Names and ports that are fine for gossipd must not make a file invalid on all machines.
fn accepts_any_services(template: &str, check: &str) {
    let node = Node::started("one");
    node.init();
    let add = |words: &[&str]| node.ctl(&[&["endpoint", "add"], words].concat()).ok();
    for (number, name) in ["web", "Web", "WEB", "svc/x", "svc:x", "svc-x", "server"].iter().enumerate() {
        add(&["--task", &format!("t{number}"), "--port", "80", name]);
    }
    add(&["--task", "quic", "--publish", "443:443", "--publish", "443:443/udp", "quic"]);
    add(&["--task", "two", "--publish", "8001:80", "--publish", "8002:80", "two"]);
    let dir = tempfile::tempdir().unwrap();
    let rendered = dir.path().join("rendered.cfg");
    node.ctl(&["render", "--template", template, "--output", rendered.to_str().unwrap(), "--once"]).ok();
    let text = std::fs::read_to_string(&rendered).unwrap();
    assert!(text.matches("server ").count() >= 9, "{text}");
    let main = dir.path().join("main.cfg");
    std::fs::write(&main, check.replace("INCLUDED", rendered.to_str().unwrap())).unwrap();
    let main = main.to_str().unwrap();
    let output = match template {
        "nginx" => Output::of(command("nginx").args(["-t", "-q", "-e", "stderr", "-c", main])),
        _ => Output::of(command("haproxy").args(["-c", "-q", "-f", main, "-f", rendered.to_str().unwrap()])),
    };
    assert_eq!(output.code, 0, "{output:#?}\n{text}");
}

#[test]
#[ignore = "needs nginx"]
fn nginx_accepts_the_file_whatever_services_there_are() {
    if has_programs(&["nginx"]) {
        accepts_any_services("nginx", "pid /dev/null;\nevents {}\nhttp { access_log off; include INCLUDED; }\n");
    }
}

#[test]
#[ignore = "needs haproxy"]
fn haproxy_accepts_the_file_whatever_services_there_are() {
    if has_programs(&["haproxy"]) {
        accepts_any_services(
            "haproxy",
            "defaults\n  timeout connect 1s\n  timeout client 1s\n  timeout server 1s\nfrontend any\n  bind 127.0.0.1:1\n",
        );
    }
}

#[test]
fn file_gets_its_former_text_back_when_the_command_fails() {
    let node = Node::started("one");
    node.init();
    let dir = tempfile::tempdir().unwrap();
    let out = dir.path().join("out");
    std::fs::write(&out, "former\n").unwrap();
    let render = ["render", "--template", "hosts", "--output", out.to_str().unwrap(), "--once", "--exec"];
    let failed = node.ctl(&[&render[..], &["grep -q never $0"]].concat());
    assert!(failed.code == 1 && failed.stderr.contains("the file has its former text again"), "{failed:?}");
    assert_eq!(std::fs::read_to_string(&out).unwrap(), "former\n");
    // While render goes on, the daemon lists the failure.
    let following = ["render", "--template", "hosts", "--output", out.to_str().unwrap(), "--exec", "test -e $0.good"];
    let following = following.map(|word| word.replace("$0", out.to_str().unwrap()));
    let following: Vec<_> = following.iter().map(String::as_str).collect();
    let _running = Running::start(&mut node.ctl_command(&following));
    let wait_listed = |expected: bool| {
        wait_for(&format!("program-report: {expected}"), || {
            let status = node.ctl(&["status"]).stdout;
            if status.contains("program-report") == expected { Ok(()) } else { Err(status) }
        });
    };
    wait_listed(true);
    std::fs::write(dir.path().join("out.good"), "").unwrap();
    wait_listed(false);
    node.ctl(&[&render[..], &["true"]].concat()).ok();
    assert!(std::fs::read_to_string(&out).unwrap().ends_with(" one\n"));
}

#[test]
fn pipe_and_stdout_are_written_to_and_never_replaced() {
    let node = Node::started("one");
    node.init();
    let dir = tempfile::tempdir().unwrap();
    let pipe = dir.path().join("pipe");
    nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).unwrap();
    for (command, expected) in [("render --template hosts --once --output", " one\n"), ("backup", "node.json")] {
        let reader = command_with_output(&pipe);
        let words: Vec<_> = command.split(' ').chain([pipe.to_str().unwrap()]).collect();
        node.ctl(&words).ok();
        assert!(String::from_utf8_lossy(&reader.wait_with_output().unwrap().stdout).contains(expected), "{command}");
        assert!(std::fs::metadata(&pipe).unwrap().file_type().is_fifo(), "{command}");
    }
    // After a redirection, too, `/dev/stdout` is the open file.
    let path = dir.path().join("redirected");
    let file = std::fs::File::create(&path).unwrap();
    let mut render = node.ctl_command(&["render", "--template", "hosts", "--once", "--output", "/dev/stdout"]);
    assert!(render.stdout(file.try_clone().unwrap()).status().unwrap().success());
    assert!(std::fs::read_to_string(&path).unwrap().ends_with(" one\n"));
    assert_eq!(file.metadata().unwrap().ino(), std::fs::metadata(&path).unwrap().ino());
}

/// Reads a pipe until its writer closes it.
fn command_with_output(pipe: &std::path::Path) -> std::process::Child {
    command("cat").arg(pipe).stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap()
}

#[test]
fn additions_wait_for_the_interval_and_removals_do_not() {
    let node = Node::started("one");
    node.init();
    let dir = tempfile::tempdir().unwrap();
    let (template, out, runs) = (dir.path().join("names.j2"), dir.path().join("names"), dir.path().join("runs"));
    std::fs::write(&template, "{% for service in services %}{{ service.name }} {% endfor %}").unwrap();
    let exec = format!("echo \"$(cat {})\" >>{}", out.display(), runs.display());
    let (template, out) = (template.to_str().unwrap(), out.to_str().unwrap());
    let render = ["render", "--template", template, "--output", out, "--exec", &exec, "--exec-interval", "1h"];
    let _running = Running::start(&mut node.ctl_command(&render));
    let expect_runs = |expected: &str| {
        wait_for(&format!("the runs {expected:?}"), || {
            let text = std::fs::read_to_string(&runs).unwrap_or_default();
            if text == expected { Ok(()) } else { Err(text) }
        });
    };
    expect_runs("\n");
    node.ctl(&["endpoint", "add", "first", "--port", "1"]).ok();
    expect_runs("\nfirst \n");
    for name in ["second", "third", "fourth"] {
        node.ctl(&["endpoint", "add", name, "--port", "2"]).ok();
    }
    node.ctl(&["endpoint", "rm", "first"]).ok();
    expect_runs("\nfirst \nfourth second third \n");
}

#[test]
fn suspect_primary_stays_in_the_file_and_a_replica_returns_without_waiting_for_the_interval() {
    // A stopped process is suspect soon, and is never down.
    let patient = "[protocol]\nunresponsive_timeout_ms = 300\nsuspect_timeout_ms = 600000";
    let mut nodes = ["one", "two", "three"].map(|name| Node::new(name).with_config(patient));
    nodes.iter_mut().for_each(Node::start);
    form_cluster(&nodes);
    for (node, tag) in nodes.iter().zip(["standby", "primary"]) {
        node.ctl(&["endpoint", "add", "db", "--port", "1", "--tag", tag, "--wait"]).ok();
        node.ctl(&["endpoint", "add", "web", "--port", "2", "--wait"]).ok();
    }
    let (template, out) = (nodes[0].dir().join("t.j2"), nodes[0].dir().join("out"));
    let text = "{% for s in services %}{{ s.name }}:{% for e in s.servers | sort(attribute='node') \
        if e.labels.get('gossipd.tags') != 'standby' %} {{ e.node }}{% endfor %};{% endfor %}";
    std::fs::write(&template, text).unwrap();
    let paths = [&template, &out].map(|path| path.to_str().unwrap());
    let render = ["render", "--template", paths[0], "--output", paths[1], "--exec", "true", "--exec-interval", "1h"];
    let _running = Running::start(&mut nodes[0].ctl_command(&render));
    let expect_file = |expected: &str| {
        wait_for(&format!("the file {expected:?}"), || {
            let text = std::fs::read_to_string(&out).unwrap_or_default();
            if text == expected { Ok(()) } else { Err(text) }
        });
    };
    expect_file("db: two;web: one two;");
    // The next addition has to wait for an hour.
    nodes[0].ctl(&["endpoint", "add", "mail", "--port", "3"]).ok();
    expect_file("db: two;mail: one;web: one two;");

    nodes[1].signal(Signal::SIGSTOP);
    expect_file("db: two;mail: one;web: one;");
    nodes[1].signal(Signal::SIGCONT);
    expect_file("db: two;mail: one;web: one two;");
}

#[test]
fn command_for_haproxy_without_a_pid_file_runs_once_more_after_two_runs_in_quick_succession() {
    let node = Node::started("one");
    node.init();
    node.ctl(&["endpoint", "add", "web", "--port", "1"]).ok();
    let (out, runs, go) = (node.dir().join("out"), node.dir().join("runs"), node.dir().join("go"));
    // The first run lasts until the second change is made, so the second run follows at once.
    let [out, runs, go] = [&out, &runs, &go].map(|path| path.to_str().unwrap());
    let count = format!("n=0; while read -r word _; do [ \"$word\" != server ] || n=$((n + 1)); done <{out}");
    let exec = format!("{count}; echo $n >>{runs}; while [ -e {runs} ] && ! [ -e {go} ]; do sleep 0.05; done");
    let render = ["render", "--template", "haproxy", "--service", "web", "--output", out, "--exec", &exec];
    let _running = Running::start(&mut node.ctl_command(&render));
    let expect_servers = |expected: &str| {
        wait_for(&format!("runs with these numbers of servers: {expected:?}"), || {
            let text = std::fs::read_to_string(runs).unwrap_or_default();
            if text == expected { Ok(()) } else { Err(text) }
        });
    };
    expect_servers("1\n");
    node.ctl(&["endpoint", "rm", "web"]).ok();
    std::fs::write(go, "").unwrap();
    expect_servers("1\n0\n0\n");
}

#[test]
fn command_that_failed_at_the_first_run_runs_again_after_a_restart() {
    let node = Node::started("one");
    node.init();
    let dir = tempfile::tempdir().unwrap();
    let (out, runs) = (dir.path().join("hosts"), dir.path().join("runs"));
    let once = |command: &str| {
        let render = ["render", "--template", "hosts", "--output", out.to_str().unwrap(), "--once", "--exec", command];
        node.ctl(&render)
    };
    once("ngnix -s reload").fails(1, &["the command has failed"]);
    once("ngnix -s reload").fails(1, &["the command has failed"]);
    let count = format!("echo x >>{}", runs.display());
    (0..2).for_each(|_| drop(once(&count).ok()));
    assert_eq!(std::fs::read_to_string(&runs).unwrap(), "x\n", "it runs until it has succeeded");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 2, "no other file is left");
}

#[test]
#[ignore = "needs nginx"]
fn nginx_sends_requests_to_usable_endpoints_only() {
    if !has_programs(&["nginx"]) {
        return;
    }
    follows_the_cluster("nginx");
}

#[test]
#[ignore = "needs haproxy"]
fn haproxy_sends_requests_to_usable_endpoints_only() {
    if !has_programs(&["haproxy"]) {
        return;
    }
    follows_the_cluster("haproxy");
}

#[test]
fn failed_command_of_render_runs_again() {
    let node = Node::started("one");
    node.init();
    let dir = tempfile::tempdir().unwrap();
    let (out, runs) = (dir.path().join("hosts"), dir.path().join("runs"));
    let exec = format!("echo x >>{0}; test $(wc -l <{0}) -ge 2", runs.display());
    let render = ["render", "--template", "hosts", "--output", out.to_str().unwrap(), "--exec", &exec];
    let mut running = Running::start(&mut node.ctl_command(&render));
    wait_for("the second run", || {
        let text = std::fs::read_to_string(&runs).unwrap_or_default();
        if text.lines().count() == 2 { Ok(()) } else { Err(text) }
    });
    assert!(std::fs::read_to_string(&out).unwrap().contains(&format!("{} one\n", node.ip)));
    assert!(running.0.try_wait().unwrap().is_none(), "it goes on");
    // Without a change, the command does not run.
    Output::of(&mut node.ctl_command(&[&render[..], &["--once"]].concat())).ok();
    assert_eq!(std::fs::read_to_string(&runs).unwrap().lines().count(), 2);
    node.ctl(&["render", "--template", "/no/such", "--output", "-", "--once"])
        .fails(1, &["/no/such", "hosts, nginx, haproxy, prometheus"]);
}

#[test]
fn command_of_render_that_hangs_is_killed_with_its_children_and_has_failed() {
    let node = Node::started("one");
    node.init();
    let out = node.dir().join("out");
    std::fs::write(&out, "former\n").unwrap();
    let render = ["render", "--template", "hosts", "--output", out.to_str().unwrap(), "--once"];
    let mut render = node.ctl_command(
        &[&render[..], &["--exec", "(sleep 60; echo survived); true", "--exec-timeout", "200ms"]].concat(),
    );
    // The output ends when no process has it open any more.
    let output = Output::of(render.stdin(Stdio::null()));
    assert_eq!(output.stdout, "");
    output.fails(1, &["killed after 200ms", "its former text"]);
    assert_eq!(std::fs::read_to_string(&out).unwrap(), "former\n");
}

#[test]
#[ignore = "needs root"]
fn replaced_file_keeps_its_owner_and_mode() {
    if !is_root() {
        return crate::skip::skip("only root can give a file to another user");
    }
    let node = Node::started("one");
    node.init();
    let out = node.dir().join("out");
    std::fs::write(&out, "former\n").unwrap();
    std::os::unix::fs::chown(&out, Some(33), Some(34)).unwrap();
    std::fs::set_permissions(&out, std::fs::Permissions::from_mode(0o640)).unwrap();
    node.ctl(&["render", "--template", "hosts", "--output", out.to_str().unwrap(), "--once"]).ok();
    let file = std::fs::metadata(&out).unwrap();
    assert_eq!((file.uid(), file.gid(), file.mode() & 0o777), (33, 34, 0o640));
    assert!(std::fs::read_to_string(&out).unwrap().ends_with(" one\n"));
}

#[test]
#[ignore = "needs haproxy"]
fn haproxy_uses_a_far_endpoint_when_the_near_one_refuses_connections() {
    if !has_programs(&["haproxy"]) {
        return;
    }
    let nodes = start_cluster(&["near", "far"]);
    let port = free_port(unique_ip());
    let [near, _far] = [(0, "near"), (1, "far")].map(|(at, name)| WebServer::start((nodes[at].ip, port), 200, name));
    for node in &nodes {
        node.ctl(&["endpoint", "add", "web", "--port", &port.to_string(), "--prefer", "node", "--wait"]).ok();
    }
    let rendered = nodes[0].dir().join("rendered.cfg");
    nodes[0].ctl(&["render", "--template", "haproxy", "--output", rendered.to_str().unwrap(), "--once"]).ok();
    let ip = unique_ip();
    let proxy = SocketAddr::from((ip, free_port(ip)));
    let _proxy = Program::start(&proxy_commands("haproxy", nodes[0].dir(), &rendered, proxy).0);
    expect(proxy, &["near"]);
    drop(near);
    wait_for("the near server to end", || match std::net::TcpStream::connect((nodes[0].ip, port)) {
        Ok(_) => Err("it accepts connections".to_owned()),
        Err(_) => Ok(()),
    });
    assert_eq!(ask(proxy).as_deref(), Ok("far"));
}

#[test]
#[ignore = "needs haproxy"]
fn server_template_of_the_manual_gives_haproxy_30_endpoints_with_their_weights() {
    if !has_programs(&["haproxy"]) {
        return;
    }
    let (node, dns) = crate::dns::with_dns("one");
    node.init();
    for n in 1..=30 {
        let add = format!("endpoint add web --task web.{n} --port 80 --address 127.0.9.{n}/32 --weight {n}");
        node.ctl(&add.split(' ').collect::<Vec<_>>()).ok();
    }
    let example =
        include_str!("../../docs/proxies.md").split("```").find(|part| part.contains("server-template web")).unwrap();
    let (file, proxy) = (node.dir().join("web.cfg"), SocketAddr::from((node.ip, free_port(node.ip))));
    std::fs::write(&file, example.replace("127.0.0.1:8600", &dns.to_string()) + "    stats uri /stats\n").unwrap();
    let _proxy = Program::start(&proxy_commands("haproxy", node.dir(), &file, proxy).0);
    wait_for("the servers", || {
        let table = get(proxy, "/stats;csv").map_err(|error| error.to_string())?.body;
        // The columns `status` and `weight`.
        let weights = table.lines().filter_map(|row| row.split_once(",no check,")?.1.split(',').next()?.parse().ok());
        let mut weights: Vec<u32> = weights.collect();
        weights.sort_unstable();
        if weights.into_iter().eq(1..=30) { Ok(()) } else { Err(table) }
    });
}
