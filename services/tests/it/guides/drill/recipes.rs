//! The recipes of the manual, typed as printed into the tutorial's cluster. Small images stand in for those of a public registry.

use std::path::Path;

use testkit::packages::{BOTH, Packages};
use testkit::turn::Turn;

use super::booted::Booted;
use super::{Drill, MORE_TOOLS};
use crate::cluster::{Running, present_programs, unmet_requirement, wait_for};
use crate::engine::pack;
use crate::guides::internet::{ALL, Internet, TOOLS, public_address};
use crate::guides::story::{Terminal as _, block};
use crate::guides::tutorial_step;
use crate::hosts::{self, Namespace};
use crate::postgres::PROGRAMS as POSTGRES;
use crate::skip::skip;

const PAGE: &str = include_str!("../../../../../docs/recipes.md");
/// It runs the CI job, and later joins the cluster.
const SPARE: usize = 4;

/// The files of the images, of the private registry, and a key for SSH. The password of the user `ci` is `secret`.
const FILES: &str = r#"
mkdir -p busybox/bin busybox/www registry/etc postgres/etc postgres/usr/share postgres/usr/lib/postgresql/15/lib postgres/var/run/postgresql
cp /bin/busybox busybox/bin; for name in sh httpd wget sleep cat false echo su chown chmod mv; do ln -s busybox busybox/bin/$name; done
echo ok >busybox/www/index.html
printf 'version: 0.1\nstorage: {filesystem: {rootdirectory: /var/lib/registry}}\nhttp: {addr: ":5000"}\n' >registry/etc/registry.yml

cp -r busybox/bin postgres; cp -r /usr/share/postgresql /usr/share/zoneinfo postgres/usr/share
cp /usr/lib/postgresql/15/lib/plpgsql.so /usr/lib/postgresql/15/lib/dict_snowball.so postgres/usr/lib/postgresql/15/lib
printf 'root:x:0:0::/:/bin/sh\npostgres:x:999:999::/:/bin/sh\n' >postgres/etc/passwd; printf 'root:x:0:\npostgres:x:999:\n' >postgres/etc/group
cat >postgres/server <<'end'
set -e; bin=/usr/lib/postgresql/15/bin data=/var/lib/postgresql/data
chown postgres $data /var/run/postgresql; chmod 700 $data
if [ ! -e $data/PG_VERSION ]; then
  su postgres -c "$bin/initdb --auth trust --pwfile $POSTGRES_PASSWORD_FILE --locale C --no-sync --wal-segsize 1 $data"
  echo host all all all scram-sha-256 >>$data/pg_hba.conf
fi
exec su postgres -c "exec $bin/postgres -D $data -c listen_addresses=0.0.0.0"
end

openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=registry -addext subjectAltName=DNS:registry.example.com -keyout private.key -out private.crt
echo 'ci:$2y$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a' >passwords
cat >private.yml <<end
version: 0.1
storage: {filesystem: {rootdirectory: $PWD/private}}
http: {addr: ":443", tls: {certificate: $PWD/private.crt, key: $PWD/private.key}}
auth: {htpasswd: {realm: test, path: $PWD/passwords}}
end
ssh-keygen -q -t ed25519 -N '' -f ci
# Debian's client is too old for `stack deploy --detach=false`.
cp -L "$(command -v docker)" docker"#;

/// Gives a machine these files, and starts cron and sshd.
const PREPARE: &str = r#"
docker import busybox.tar busybox
docker import -c 'CMD ["/usr/bin/docker-registry", "serve", "/etc/registry.yml"]' registry.tar registry:3
docker import -c 'ENV PATH=/usr/lib/postgresql/15/bin:/bin' -c 'CMD ["sh", "/server"]' postgres.tar postgres:15
ln -sf "$PWD/docker" /usr/bin/docker
printf '%s registry.example.com\n10.130.0.1 swarm1\n' $CLIENT >>/etc/hosts
install -D private.crt /etc/docker/certs.d/registry.example.com/ca.crt
install -D -m 600 ci.pub ~/.ssh/authorized_keys; install -m 600 ci ~/.ssh/id_ed25519
ssh-keygen -A; systemctl start ssh cron"#;

/// The commands of two releases: the first needs 8 s until it serves its page, and the second fails at once.
const RELEASES: [&str; 2] = ["sleep 8; exec httpd -f -h /www", "false"];

fn recipe(heading: &str) -> &'static str {
    PAGE.split("\n## ").find(|section| section.starts_with(heading)).unwrap()
}

/// Packs the images, and starts the private registry.
fn serve_images(outside: &Namespace, dir: &Path) -> Running {
    outside.sh(&format!("cd {}{FILES}", dir.display())).unwrap();
    pack("/bin/busybox".as_ref(), &dir.join("busybox"));
    pack("/usr/bin/docker-registry".as_ref(), &dir.join("registry"));
    for program in ["postgres", "initdb", "psql", "pg_dump", "pg_restore", "pg_isready"] {
        pack(&Path::new(POSTGRES).join(program), &dir.join("postgres"));
    }

    let config = dir.join("private.yml").display().to_string();
    Running::start(outside, &dir.join("private.log"), &["docker-registry", "serve", &config], &[])
}

impl Drill<'_> {
    /// The first two steps of the tutorial, and its notifiers.
    fn build_without_site(&mut self) {
        let prepare = format!("ufw --force reset\n{}{PREPARE}", self.internet.connect_script());
        for machine in &mut self.machines {
            machine.upload(self.packages);
            machine.boot();
            machine.run(&prepare).unwrap();
        }
        for number in 1..=2 {
            self.follow(&tutorial_step(number));
        }
        self.start_notifiers();
    }

    #[track_caller]
    fn wait_for_output(&self, script: &str, text: &str) {
        wait_for(&format!("{text:?} from {script}"), || {
            let (Ok(output) | Err(output)) = self.machines[0].run(script);
            if output.contains(text) { Ok(()) } else { Err(output) }
        });
    }

    #[track_caller]
    fn wait_for_subject(&self, text: &str) {
        wait_for(&format!("the alert {text:?}"), || {
            let subjects: Vec<_> =
                self.internet.providers.state().alerts.iter().map(|alert| alert.subject.clone()).collect();
            if subjects.iter().any(|subject| subject.contains(text)) { Ok(()) } else { Err(subjects.join("\n")) }
        });
    }

    /// The first task of a service with a volume then starts on `swarm3`, which the last recipe loses.
    fn follow_on_swarm3(&mut self, page: &str) {
        self.run(1, "gossipctl node update --wait --availability pause swarm1 swarm2");
        self.follow(page);
        self.run(1, "gossipctl node update --wait --availability active swarm1 swarm2");
    }

    fn ship_own_image(&mut self) {
        let (registry, image) = recipe("Ship your own image").split_once("\nBuild your image").unwrap();
        self.follow_on_swarm3(registry);
        self.wait_for_output("curl -sS http://127.0.0.1:5000/v2/", "{}");
        self.follow(image);

        for address in ALL.into_iter().flat_map(|number| [public_address(number), hosts::v4(number).to_string()]) {
            let answer = self.machines[SPARE - 1].run(&format!("curl -sS --max-time 1 http://{address}:5000/v2/"));
            assert!(answer.is_err(), "{address}: {answer:?}");
        }

        // The tasks of `site` are in no network, and one of them runs beside the registry.
        let container = |name: &str| format!("$(docker ps -q --filter name={name}. | head -n 1)");
        let format = "{{.NetworkSettings.Networks.gossipd.IPAddress}}";
        let address = self.run(3, &format!("docker inspect --format '{format}' {}", container("registry")));
        let url = format!("http://{}:5000/v2/", address.trim());
        self.run(3, &format!("curl -fsS {url}"));
        let of_task =
            format!("nsenter --net --target $(docker inspect --format '{{{{.State.Pid}}}}' {})", container("site"));
        self.run(3, &format!("{of_task} true; ! {of_task} curl -sS --max-time 2 {url}"));
    }

    fn deploy_from_ci(&self) {
        let recipe = recipe("Deploy from CI");
        let build = block(recipe.split_once("The job can also build").unwrap().1, "sh");
        let script = block(recipe, "sh").replace("timeout 600", &format!("{build}timeout 600"));
        self.run(SPARE, &format!("mkdir -p job/home; cat >job/app.yaml <<'end'\n{}end", block(recipe, "yaml")));
        self.run(SPARE, &format!("cat >job/deploy.sh <<'end'\n{script}end"));
        let host_key = self.run(1, "cat /etc/ssh/ssh_host_ed25519_key.pub");
        let variables = format!("REGISTRY_USER=ci REGISTRY_PASSWORD=secret HOST_KEY='{}'", host_key.trim());
        // As in a container job of GitHub, `$HOME` is not the home of the user.
        let deploy = |version: usize| {
            let dockerfile = format!("FROM busybox\nSTOPSIGNAL SIGKILL\nCMD {}", RELEASES[version - 1]);
            let job = format!("HOME=$PWD/home VERSION={version} {variables} sh deploy.sh");
            self.machines[SPARE - 1].run(&format!("cd job; echo '{dockerfile}' >Dockerfile; {job}"))
        };

        deploy(1).unwrap();
        let failure = deploy(2).unwrap_err();
        assert!(failure.contains("update paused"), "{failure}");
        let running = self.run(1, "docker service ps --format '{{.Image}} {{.CurrentState}}' app_web");
        assert_eq!(running.matches("app:1 Running").count(), 2, "{running}");

        self.run(1, recipe.split('`').find(|quoted| quoted.starts_with("docker service rollback")).unwrap());
        self.wait_for_output(
            "docker service ls --filter name=app_web --format '{{.Replicas}} {{.Image}}'",
            "2/2 registry.example.com/app:1",
        );

        self.run(SPARE, "sed -i 's/order: start-first/&, failure_action: rollback/' job/app.yaml");
        deploy(2).unwrap();
        self.wait_for_output("docker service inspect --format '{{.UpdateStatus.State}}' app_web", "rollback_completed");
    }

    /// The last dump fails, and leaves the good file for the last recipe.
    fn back_up_and_migrate(&mut self) {
        let (database, dump) = recipe("Back up PostgreSQL").split_once("\nRun the dump").unwrap();
        self.follow_on_swarm3(database);
        self.follow(dump);

        self.follow(recipe("Run a migration"));
        for failing in ["busybox sh -c 'echo broken; exit 3'", "127.0.0.1:5000/missing"] {
            let output = self.machines[0].run(&format!("sh migrate.sh {failing}")).unwrap_err();
            assert!(output.contains("broken") || output.contains("manifest unknown"), "{output}");
        }

        self.run(1, "docker service update --detach --secret-rm pg_password pg_dump");
    }

    /// Returns when cron has run the job, and a further run has begun that fails.
    fn start_nightly_job(&mut self) {
        self.follow(&recipe("Run a nightly job").replace("0 3 * * *", "* * * * *"));
        self.wait_for_output(
            "[ $(docker service logs report | grep -c 'report written') -ge 2 ] && echo again",
            "again",
        );
        self.run(1, "rm /etc/cron.d/report; docker service update --detach --args false report");
    }

    fn repair_nightly_job(&self) {
        self.wait_for_subject("report is down");
        self.run(1, "docker service update --detach --args 'echo repaired' report");
        self.wait_for_subject("report needs no task now");
    }

    fn add_and_replace_machines(&mut self) {
        let token = self.run(1, "gossipctl join-token --quiet worker");
        // The recipes are typed without a terminal, so the script cannot ask.
        let with_token = format!("GOSSIPD_JOIN_TOKEN={} sh packages/install.sh", token.trim());
        self.follow(&recipe("Add a machine").replace("sh packages/install.sh", &with_token));

        let (database, removal) = recipe("Replace a dead machine").split_once("\nFinally").unwrap();
        self.follow(database);
        self.run(1, "gossipctl service volume forget --node swarm3 registry");
        self.wait_for_output("docker push --quiet 127.0.0.1:5000/site:1 && echo pushed", "pushed");
        self.follow(removal);
    }
}

#[test]
fn recipes_work_as_printed() {
    let postgres = format!("{POSTGRES}/postgres --version");
    let more = [&postgres, "docker-registry --version", "test -x /usr/sbin/cron", "test -x /usr/sbin/sshd"];
    if let Some(reason) = unmet_requirement(&[&TOOLS[..], &MORE_TOOLS, &more].concat()) {
        return skip(&reason);
    }
    let _turn = Turn::take();
    let present = Packages::present(present_programs(), BOTH);
    let packages = present.folder();

    let dir = tempfile::tempdir().unwrap();
    let switch = hosts::switch().unwrap();
    let outside = hosts::connected(&switch, 9, "client", "").unwrap();
    let internet = Internet::start(&outside, &dir.path().join("internet"));
    let _registry = serve_images(&outside, &internet.dir);
    let machines = (1..=SPARE).map(|number| Booted::install(&switch, dir.path(), number, &internet.dir)).collect();
    let mut cluster = Drill::new(machines, &internet, &packages);
    cluster.build_without_site();

    cluster.ship_own_image();
    cluster.back_up_and_migrate();
    cluster.deploy_from_ci();
    cluster.wait_for_subject("pg_dump is down");
    // A dump that exits before the agent has seen it run is a finding, and the last recipe expects none.
    cluster.run(1, "docker service rm pg_dump");
    cluster.start_nightly_job();
    for heading in ["Rotate a secret", "Change a config file", "Limit the size of logs", "See the CPU and memory"] {
        cluster.follow(recipe(heading));
    }
    cluster.repair_nightly_job();
    cluster.add_and_replace_machines();

    assert_eq!(PAGE.matches("\n## ").count(), 11, "each recipe needs a step in this test");
}
