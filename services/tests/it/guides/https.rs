//! The tutorial's last step, with the real Traefik and nginx. Pebble, the test CA of Let's Encrypt, runs beside the client, and both
//! reach the machines at their public addresses.

use std::fs;
use std::path::PathBuf;
use std::thread;

use serde_json::json;

use super::story::run;
use super::{follow, on_empty_machines, reboot, tutorial_step};
use crate::cluster::{Cluster, Running, wait_for};
use crate::engine::pack;
use crate::machines::Machine;

const NAME: &str = "shop.example.com";
const PUBLIC_CA: &str = "https://acme-v02.api.letsencrypt.org/directory";
/// The public address of the client, and of the CA.
const CLIENT: &str = "198.51.100.9";
const PAGE: &str = "Welcome to nginx!";

/// Unlike busybox, nginx keeps connections open. So Traefik has idle connections to each task that an update stops.
const NGINX_CONF: &str = r#"
daemon off; user root; pid /nginx.pid; error_log stderr;
events {}
http {
  access_log off;
  server {
    listen 80;
    location / { return 200 "Welcome to nginx!\n"; }
    location /client { return 200 "$http_x_real_ip $http_x_forwarded_for"; }
  }
}"#;

/// What is outside of the cluster: DNS, the CA, and a client that trusts only this CA.
struct Internet<'a> {
    cluster: &'a Cluster,
    dir: PathBuf,
    _pebble: Running,
}

impl<'a> Internet<'a> {
    fn start(cluster: &'a Cluster) -> Self {
        let dir = cluster.hosts[0].dir.with_file_name("internet");
        fs::create_dir(&dir).unwrap();
        let config = json!({ "pebble": {
            "listenAddress": format!("{CLIENT}:14000"), "managementListenAddress": format!("{CLIENT}:15000"),
            "certificate": dir.join("api.pem"), "privateKey": dir.join("api.key"), "httpPort": 80, "tlsPort": 443,
        }});
        fs::write(dir.join("pebble.json"), config.to_string()).unwrap();
        let prepare = format!(
            "cd {}; touch hosts; mount --bind hosts /etc/hosts
             openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=pebble -addext subjectAltName=IP:{CLIENT} -keyout api.key -out api.pem",
            dir.display()
        );
        cluster.client.sh(&prepare).unwrap();

        // By default, Pebble delays checks, refuses requests and skips checks at random.
        let variables = [("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_WFE_NONCEREJECT", "0"), ("PEBBLE_AUTHZREUSE", "0")];
        let variables = variables.map(|(name, value)| (name, value.to_owned()));
        let words = ["pebble", "-config", &dir.join("pebble.json").display().to_string()];
        let pebble = Running::start(&cluster.client, &dir.join("pebble.log"), &words, &variables);

        let internet = Self { cluster, dir, _pebble: pebble };
        let get_root = format!("curl -fsS --cacert api.pem -o root.pem https://{CLIENT}:15000/roots/0");
        wait_for("the CA", || internet.sh(&get_root));
        internet
    }

    fn sh(&self, script: &str) -> Result<String, String> {
        self.cluster.client.sh(&format!("cd {}; export no_proxy='*'\n{script}", self.dir.display()))
    }

    /// Gives the name the public addresses of these machines.
    fn point_dns_at(&self, machines: &[Machine<'_>]) {
        let records = machines.iter().map(|machine| format!("{} {NAME}\n", public_address(machine)));
        fs::write(self.dir.join("hosts"), records.collect::<String>()).unwrap();
    }

    /// Requests a URL from one machine.
    fn curl(&self, machine: &Machine<'_>, arguments: &str) -> Result<String, String> {
        let only_this_ca = "--cacert root.pem --capath /nonexistent";
        self.sh(&format!("curl -fsS -m 20 {only_this_ca} --connect-to ::{}: {arguments}", public_address(machine)))
    }

    fn page(&self, machine: &Machine<'_>) -> Result<(), String> {
        let text = self.curl(machine, &format!("https://{NAME}/"))?;
        if text.contains(PAGE) { Ok(()) } else { Err(text) }
    }

    /// Waits until each machine serves the page. Returns the serial number of the certificate.
    fn wait_for_page(&self, machines: &[Machine<'_>]) -> String {
        for machine in machines {
            wait_for("the page", || self.page(machine));
        }
        let connect = format!("openssl s_client -connect {}:443 -servername {NAME}", public_address(&machines[0]));
        self.sh(&format!("{connect} | openssl x509 -noout -serial")).unwrap()
    }
}

fn public_address(machine: &Machine<'_>) -> String {
    format!("198.51.100.{}", machine.host.number)
}

/// Gives the machines the images `traefik:v3` and `nginx`, the name, and trust in the CA.
fn prepare(internet: &Internet<'_>, machines: &[Machine<'_>]) {
    let files = "mkdir -p traefik/etc/ssl/certs nginx/etc nginx/var/lib/nginx
        cp api.pem traefik/etc/ssl/certs/ca-certificates.crt; cp -L \"$(command -v traefik)\" traefik
        echo root:x:0:0::/: >nginx/etc/passwd; echo root:x:0: >nginx/etc/group";
    internet.sh(files).unwrap();
    fs::write(internet.dir.join("nginx/nginx.conf"), NGINX_CONF).unwrap();
    let nginx = pack("/usr/sbin/nginx".as_ref(), &internet.dir.join("nginx"));
    // Traefik needs the dynamic loader, which `ldd` lists only for a program with libraries.
    let traefik = pack("/bin/true".as_ref(), &internet.dir.join("traefik"));

    let dir = internet.dir.display();
    for machine in machines {
        let entry = r#"-c 'ENTRYPOINT ["/traefik", "--global.checknewversion=false"]'"#;
        machine.engine.run(&format!("import {entry} {traefik} traefik:v3"));

        // The official image has this stop signal, after which nginx finishes its requests. `import` cannot set it.
        let command = r#"-c 'CMD ["/usr/sbin/nginx", "-c", "/nginx.conf"]'"#;
        let image = machine.engine.run(&format!("import {command} {nginx}"));
        let container = machine.engine.run(&format!("create --stop-signal SIGQUIT {image}"));
        machine.engine.run(&format!("commit {container} nginx"));
        machine.engine.run(&format!("rm {container}"));

        let system =
            format!("mount --bind {dir}/hosts /etc/hosts; cp {dir}/root.pem /etc/ssl/certs/ca-certificates.crt");
        run(machine.host, &system).unwrap();
    }
}

fn machine_of_traefik(machines: &[Machine<'_>]) -> usize {
    machines.iter().position(|machine| !machine.containers("shop_traefik").is_empty()).unwrap()
}

fn web_containers(machines: &[Machine<'_>]) -> Vec<String> {
    machines.iter().flat_map(|machine| machine.containers("shop_web")).collect()
}

fn assert_update_fails_no_request(internet: &Internet<'_>, machines: &[Machine<'_>], command: &str) {
    let before = web_containers(machines);
    let host = machines[0].host;
    thread::scope(|scope| {
        let update = scope.spawn(|| run(host, command));
        let mut requests = 0;
        for machine in machines.iter().cycle().take_while(|_| !update.is_finished()) {
            // Traefik opens further connections only for requests that come at once.
            let pages = internet.curl(machine, &format!("--fail-early --parallel 'https://{NAME}/?[1-8]'")).unwrap();
            assert_eq!(pages.matches(PAGE).count(), 8, "{pages}");
            requests += 8;
        }
        update.join().unwrap().unwrap();
        println!("{requests} requests during the update");
        assert!(requests > 0);
    });
    wait_for("the end of the old tasks", || {
        internet.page(&machines[0]).unwrap();
        let after = web_containers(machines);
        if after.iter().any(|id| before.contains(id)) { Err(after.join(" ")) } else { Ok(()) }
    });
}

#[test]
fn client_gets_the_page_over_https_through_updates_a_reboot_and_the_loss_of_a_machine() {
    let tools = ["traefik version", "pebble -h", "openssl version", "/usr/sbin/nginx -v"];
    on_empty_machines(&tools, |cluster, machines| {
        let internet = Internet::start(cluster);
        internet.point_dns_at(machines);
        prepare(&internet, machines);
        for number in 1..=3 {
            follow(&tutorial_step(number), machines);
        }

        let step = tutorial_step(5).replace(PUBLIC_CA, &format!("https://{CLIENT}:14000/dir"));
        assert!(!step.contains("letsencrypt.org"));
        let (deploy, rest) = step.split_once("**No request fails").unwrap();
        follow(deploy, machines);
        let certificate = internet.wait_for_page(machines);

        for machine in &*machines {
            let claims = "-H 'X-Real-Ip: 192.0.2.1' -H 'X-Forwarded-For: 192.0.2.1'";
            let seen = internet.curl(machine, &format!("{claims} https://{NAME}/client"));
            assert_eq!(seen, Ok(format!("{CLIENT} {CLIENT}")));
            let redirect = internet.curl(machine, &format!("-o /dev/null -w %{{redirect_url}} http://{NAME}/"));
            assert_eq!(redirect, Ok(format!("https://{NAME}/")));
        }

        let update = rest.lines().find_map(|line| line.strip_prefix("root@swarm1:~# ")).unwrap();
        assert_update_fails_no_request(&internet, machines, update);

        run(machines[0].host, "docker service update --quiet --force shop_traefik").unwrap();
        assert_eq!(internet.wait_for_page(machines), certificate, "after an update of Traefik");
        let home = machine_of_traefik(machines);
        reboot(&mut machines[home]);
        assert_eq!(internet.wait_for_page(machines), certificate, "after a reboot");

        machines.swap(0, home);
        let (lost, others) = machines.split_first_mut().unwrap();
        lost.power_off();
        others[0].wait_for_text("gossipctl status", &format!("shop_traefik.1 waits for {}", lost.name()));
        internet.point_dns_at(others);
        let forget = rest.split('`').find(|quoted| quoted.contains("volume forget")).unwrap();
        run(others[0].host, &forget.replace("MACHINE", &lost.name())).unwrap();
        assert_ne!(internet.wait_for_page(others), certificate);
    });
}
