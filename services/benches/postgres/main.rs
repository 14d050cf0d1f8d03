//! Whether PostgreSQL keeps all rows that it has confirmed, while its service is updated, its node is drained, the agents and the
//! engines are restarted, its container is killed, and its machine loses power. And while its volume moves between two hosts, and a part of
//! each move is killed.
//!
//! Hosts in network namespaces, each with a Docker Engine. The data is in a folder that all hosts share, or in a named volume. Two clients write
//! without a pause, and keep their connections as long as they can. Prints the figures of `docs/benchmarks.md`:
//!
//! ```console
//! # cargo test --workspace --bench postgres [-- volume | shared | bound | moves]
//! # cargo test --workspace --bench postgres -- matrix [EVENT...]
//! ```
//!
//! The second command runs the [`matrix`] of default stack files and events.
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "benchmark")]

mod matrix;

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::{PermissionsExt as _, chown, symlink};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{fs, thread};

use tempfile::TempDir;
use testkit::hosts::{Namespace, v4};
use testkit::services::cluster::{Cluster, Host, unmet_requirement, wait_for};
use testkit::services::engine::pack;
use testkit::services::machines::Machine;

/// The programs of PostgreSQL.
const PROGRAMS: &str = "/usr/lib/postgresql/15/bin";
/// The user of the server, which must not be root.
const USER: u32 = 1000;
const PORT: u16 = 15432;
const CREATE_TABLE: &str = "create table if not exists t(i bigint primary key)";
const UPDATES: usize = 20;
/// Rollbacks, drains, kills of the agent, restarts of Docker, crashes and reboots: so many of each.
const OTHERS: usize = 5;
/// Moves in each direction, and the latest moment of a kill in a move.
const MOVES: usize = 10;
const KILL_MS_MAX: u64 = 2_500;

/// The rows that a client has got confirmed.
#[derive(Default)]
struct Confirmed {
    rows: Mutex<BTreeSet<u64>>,
    count: AtomicU64,
    ends: AtomicBool,
}

/// Ends the clients, also if the benchmark fails.
struct Writers<'a>(&'a [Arc<Confirmed>]);

impl Drop for Writers<'_> {
    fn drop(&mut self) {
        self.0.iter().for_each(|writer| writer.ends.store(true, Ordering::Relaxed));
    }
}

/// PostgreSQL's client on a host, with the published port that it uses.
struct Client<'a> {
    namespace: &'a Namespace,
    address: String,
    port: u16,
    /// Between two rows.
    pause: Duration,
}

impl<'a> Client<'a> {
    /// A client outside the cluster.
    fn outside(namespace: &'a Namespace) -> Self {
        Self { namespace, address: v4(1), port: PORT, pause: Duration::from_millis(5) }
    }

    /// One of many clients. It uses the port of its own host.
    fn on_host(host: &'a Host, port: u16) -> Self {
        Self { namespace: &host.namespace, address: v4(host.number), port, pause: Duration::from_millis(50) }
    }

    fn psql(&self) -> Command {
        let [program, arguments @ ..] = self.namespace.entry();
        // It gives up a connection to a machine that has vanished.
        let timeouts = "connect_timeout=2 tcp_user_timeout=10000 keepalives_idle=1 keepalives_interval=1";
        let server = format!("host={} port={} user=app dbname=postgres {timeouts}", self.address, self.port);
        let mut command = Command::new(program);
        command.args(arguments).args([&format!("{PROGRAMS}/psql"), "-qAt", &server]).stderr(Stdio::null());
        command
    }

    /// The result of a statement, as soon as a server has run it.
    fn ask(&self, statement: &str) -> String {
        wait_for(statement, || {
            let answer = self.psql().args(["-c", statement]).output().unwrap();
            if answer.status.success() {
                Ok(String::from_utf8(answer.stdout).unwrap())
            } else {
                Err(format!("no answer on port {}", self.port))
            }
        })
    }

    /// Writes one row after the other until [`Confirmed::ends`]. Begins a new connection when the last one has ended.
    fn write(&self, number: u64, confirmed: &Confirmed) {
        let mut row = number * 1_000_000_000;
        while !confirmed.ends.load(Ordering::Relaxed) {
            let mut psql = self.psql();
            let mut session =
                psql.args(["-v", "ON_ERROR_STOP=1"]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
            let (mut input, output) = (session.stdin.take().unwrap(), BufReader::new(session.stdout.take().unwrap()));
            let mut answers = output.lines();
            while !confirmed.ends.load(Ordering::Relaxed) {
                row += 1;
                if writeln!(input, "insert into t values({row}) returning i;").is_err() {
                    break;
                }
                let Some(Ok(answer)) = answers.next() else { break };
                assert_eq!(answer, row.to_string());
                confirmed.rows.lock().unwrap().insert(row);
                confirmed.count.fetch_add(1, Ordering::Relaxed);
                thread::sleep(self.pause);
            }
            drop(input);
            let _ = session.kill();
            let _ = session.wait();
            thread::sleep(10 * self.pause);
        }
    }
}

/// The containers of all hosts, each with the number of its host.
fn containers(machines: &[Machine<'_>]) -> Vec<(usize, String)> {
    let of = |(n, machine): (usize, &Machine<'_>)| machine.containers("pg").into_iter().map(move |id| (n, id));
    machines.iter().enumerate().flat_map(of).collect()
}

/// Waits until one container runs, which is another one if `last` says so, and both clients write. Returns its host.
fn wait_until_written(machines: &[Machine<'_>], writers: &[Arc<Confirmed>], last: &[(usize, String)]) -> usize {
    let host = wait_for("the server", || match &containers(machines)[..] {
        [one] if !last.contains(one) => Ok(one.0),
        other => Err(format!("{other:?}")),
    });
    let count = |writer: &Arc<Confirmed>| writer.count.load(Ordering::Relaxed);
    let before: Vec<_> = writers.iter().map(count).collect();
    wait_for("new rows", || {
        let now: Vec<_> = writers.iter().map(count).collect();
        if now.iter().zip(&before).all(|(now, before)| *now > before + 3) { Ok(()) } else { Err(format!("{now:?}")) }
    });
    host
}

/// Where the server keeps its data.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    /// A folder, and a constraint.
    Bound,
    Folder,
    Volume,
    /// A volume that moves.
    Moving,
}

/// Creates the database on the second host, and the service. `data`: a folder for it.
fn create_service(machines: &[Machine<'_>], place: Place, data: &Path) {
    fs::create_dir(data).unwrap();
    fs::set_permissions(data, fs::Permissions::from_mode(0o700)).unwrap();
    chown(data, Some(USER), Some(USER)).unwrap();
    let read_only = |from: &str, to: &str| format!("--mount type=bind,src={from},dst={to},readonly");
    let mounts =
        [read_only("/usr", "/usr"), read_only("/usr/lib", "/lib"), read_only("/usr/lib64", "/lib64")].join(" ");
    let source = match place {
        Place::Volume => "src=pg".to_owned(),
        Place::Moving => "src=moving".to_owned(),
        Place::Bound | Place::Folder => format!("type=bind,src={}", data.display()),
    };
    let mounts = format!("{mounts} --mount {source},dst=/data");
    let run =
        |user: u32, command: &str| machines[1].engine.run(&format!("run --rm --user {user} {mounts} base {command}"));
    run(0, &format!("/bin/busybox chown {USER} /data"));
    run(USER, &format!("{PROGRAMS}/initdb -D /data -A trust -E UTF8 --locale=C"));
    run(USER, "/bin/sh -c 'echo host all all 0.0.0.0/0 trust >>/data/pg_hba.conf'");
    // The signal of the official image: the server ends its connections.
    let options = format!("--user {USER} --stop-signal INT --restart-window 1ms --publish {PORT}:5432");
    let placement = match place {
        Place::Bound => "--constraint node.hostname==swarm2",
        // The agents would know a file server by its file system. This folder is on a disk.
        Place::Folder => "--label gossipd.volumes=shared",
        Place::Volume | Place::Moving => "",
    };
    let server = format!("base {PROGRAMS}/postgres -D /data -k /tmp -c listen_addresses=*");
    machines[0].swarm.docker(&format!("service create --detach --name pg {options} {placement} {mounts} {server}"));
}

/// Something that happens, with the number of its repetition, and the host and the container of the server.
type Event<'a> = dyn Fn(&mut [Machine<'_>], usize, &(usize, String)) + 'a;

/// All that happens to the server. Each step ends when the clients write again.
fn disturb(machines: &mut [Machine<'_>], writers: &[Arc<Confirmed>], place: Place) {
    let mut step = |count: usize, is_replaced: bool, event: &Event<'_>| {
        for n in 0..count {
            wait_until_written(machines, writers, &[]);
            let last = containers(machines);
            event(machines, n, &last[0]);
            wait_until_written(machines, writers, if is_replaced { &last } else { &[] });
            machines[0].swarm.docker(&format!("node update --availability active {}", machines[last[0].0].name()));
        }
    };
    step(UPDATES, true, &|machines, n, _| {
        _ = machines[0].swarm.docker(&format!("service update --detach --env-add V={n} pg"))
    });
    step(OTHERS, true, &|machines, _, _| _ = machines[0].swarm.docker("service rollback --detach pg"));
    // A server that is bound to its node stays there.
    step(OTHERS, place == Place::Folder, &|machines, _, (host, _)| {
        machines[0].swarm.docker(&format!("node update --availability drain {}", machines[*host].name()));
    });
    step(OTHERS, false, &|machines, _, (host, _)| machines[*host].swarm.restart());
    step(OTHERS, true, &|machines, _, (host, _)| machines[*host].engine.restart());
    step(OTHERS, true, &|machines, _, (host, container)| _ = machines[*host].engine.run(&format!("kill {container}")));
    step(OTHERS, true, &|machines, _, (host, _)| {
        machines[*host].power_off();
        machines[*host].boot();
    });
}

/// Moves the volume between the second and the third host. Each first attempt loses one of its parts.
fn move_there_and_back(machines: &mut [Machine<'_>], writers: &[Arc<Confirmed>]) {
    for round in 0..2 * MOVES {
        let from = wait_until_written(machines, writers, &[]);
        let (to, last) = (3 - from, containers(machines));
        let removal = format!("{} volume rm --force moving 2>&1 && echo succeeded", machines[to].swarm.command());
        machines[to].wait_for_text(&removal, "succeeded");
        let line = format!(
            "gossipctl service volume move --from {} --to {} moving",
            machines[from].name(),
            machines[to].name()
        );
        let (pid, log) = (machines[0].host.dir.join("move.pid"), machines[0].host.dir.join("move.log"));
        machines[0].sh(&format!("({line} >{} 2>&1 & echo $! >{})", log.display(), pid.display()));
        let pause = Duration::from_millis(RandomState::new().hash_one(round) % KILL_MS_MAX);
        thread::sleep(pause);
        let victim = ["command", "agent", "daemon", "machine"][round % 4];
        let host = [from, to][round / 4 % 2];
        match victim {
            "command" => _ = machines[0].sh(&format!("kill -s KILL $(cat {})", pid.display())),
            "agent" => machines[host].swarm.restart(),
            "daemon" => machines[host].restart_daemon(),
            _ => {
                machines[host].power_off();
                machines[host].boot();
            }
        }
        let again = machines[0].wait_for_text(&format!("{line} 2>&1 && echo succeeded"), "succeeded");
        assert_eq!(wait_until_written(machines, writers, &last), to);
        let side = if host == from { "source" } else { "target" };
        let first = fs::read_to_string(log).unwrap();
        println!(
            "{victim} ({side}) after {pause:?}: {:?}, then {:?}",
            first.lines().last(),
            again.lines().rev().nth(1)
        );
    }
}

/// Prints what happens to the rows of a server.
fn run(dir: &Path, (name, place): (&str, Place), client: &Client<'_>, machines: &mut [Machine<'_>]) {
    let data = dir.join("data");
    create_service(machines, place, &data);
    client.ask(CREATE_TABLE);

    let writers = [(); 2].map(|()| Arc::new(Confirmed::default()));
    let begun = Instant::now();
    thread::scope(|scope| {
        let _running = Writers(&writers);
        for (number, writer) in (1..).zip(&writers) {
            scope.spawn(move || client.write(number, writer));
        }
        if place == Place::Moving {
            move_there_and_back(machines, &writers)
        } else {
            disturb(machines, &writers, place)
        }
    });
    let text = client.ask("select i from t");
    let found: BTreeSet<u64> = text.lines().map(|line| line.parse().unwrap()).collect();
    let confirmed: Vec<_> = writers.iter().flat_map(|writer| writer.rows.lock().unwrap().clone()).collect();
    let lost = confirmed.iter().filter(|row| !found.contains(row)).count();
    println!("{name}: {lost} of {} confirmed rows are lost, after {} s", confirmed.len(), begun.elapsed().as_secs());
    machines[0].swarm.docker("service rm pg");
    wait_for("the end of the server", || if containers(machines).is_empty() { Ok(()) } else { Err(String::new()) });
    fs::remove_dir_all(&data).unwrap();
}

/// A folder in which the server's user reaches its data.
fn lab_dir() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
    dir
}

/// The archive of an image that takes PostgreSQL from the host. As in the official image, its script `/server` gives an empty folder a
/// new database.
fn pack_image(dir: &Path) -> String {
    let image = dir.join("image");
    for folder in ["bin", "etc", "tmp", "usr", "lib", "lib64"] {
        fs::create_dir_all(image.join(folder)).unwrap();
    }
    fs::set_permissions(image.join("tmp"), fs::Permissions::from_mode(0o1777)).unwrap();
    // initdb starts its server with a shell.
    symlink("busybox", image.join("bin/sh")).unwrap();
    fs::write(image.join("etc/passwd"), format!("app:x:{USER}:{USER}::/:/bin/sh\n")).unwrap();
    let server = format!(
        "set -e; PATH=/usr/bin; chown {USER} /data; chmod 700 /data
        as='/usr/bin/setpriv --reuid {USER} --regid {USER} --clear-groups'
        if [ ! -e /data/PG_VERSION ]; then
            $as {PROGRAMS}/initdb -D /data -A trust -E UTF8 --locale=C --no-sync --wal-segsize 1
            echo host all all 0.0.0.0/0 trust >>/data/pg_hba.conf
        fi
        exec $as {PROGRAMS}/postgres -D /data -k /tmp -c 'listen_addresses=*'"
    );
    fs::write(image.join("server"), server).unwrap();
    pack("/bin/busybox".as_ref(), &image)
}

fn main() {
    let programs = Path::new(env!("CARGO_BIN_EXE_gossipctl-service")).parent().unwrap();
    let postgres = format!("{PROGRAMS}/postgres --version");
    if let Some(reason) = unmet_requirement(programs, &["dockerd --version", "busybox true", &postgres]) {
        return println!("skipped: {reason}");
    }
    let words: Vec<_> = std::env::args().collect();
    if words.iter().any(|word| word == "matrix") {
        return matrix::run(programs, &words);
    }

    let dir = lab_dir();
    let mut cluster = Cluster::new(dir.path(), programs);
    let archive = pack_image(dir.path());
    let (cluster, mut machines) = Machine::start_all(&mut cluster);
    for machine in &machines {
        machine.engine.run(&format!("import {archive} base"));
    }
    let places = [
        ("volume", "on a named volume", Place::Volume),
        ("shared", "on a folder that all nodes share", Place::Folder),
        ("bound", "bound to its node", Place::Bound),
        ("moves", "on a volume that moves", Place::Moving),
    ];
    let is_asked = |key: &str| words.iter().any(|word| word == key);
    let runs_all = !places.iter().any(|(key, ..)| is_asked(key));
    for (key, name, place) in places {
        if runs_all || is_asked(key) {
            run(dir.path(), (name, place), &Client::outside(&cluster.client), &mut machines);
        }
    }
}
