//! What is outside the tutorial's cluster: DNS, the images, a client, and Pebble, the test CA of Let's Encrypt. They all share one host, and
//! reach the machines at their public addresses.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::thread;

use nix::sched::{CloneFlags, setns};
use serde_json::json;

use super::providers::{HTTP_PORT, Providers};
use super::tutorial_step;
use crate::cluster::{Running, wait_for};
use crate::engine::pack;
use crate::hosts::Namespace;

pub(super) const NAME: &str = "shop.example.com";
/// The public address of the host outside.
pub(super) const CLIENT: &str = "198.51.100.9";
pub(super) const PAGE: &str = "Welcome to nginx!";
/// The numbers of the tutorial's machines.
pub(super) const ALL: [usize; 3] = [1, 2, 3];
/// Let's Encrypt issues this many certificates a week for one name, and allows as many failures an hour.
pub(super) const ORDERS_MAX: usize = 5;
pub(super) const TOOLS: [&str; 4] = ["traefik version", "pebble -h", "openssl version", "/usr/sbin/nginx -v"];

/// Unlike busybox, nginx keeps connections open, and accepts POST.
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

const IMAGE_FILES: &str = r#"
mkdir -p traefik/etc/ssl/certs traefik/bin nginx/etc nginx/var/lib/nginx
cp api.pem traefik/etc/ssl/certs/ca-certificates.crt; cp -L "$(command -v traefik)" traefik; cp /bin/busybox traefik/bin/grep
mkdir nginx/bin; cp /bin/busybox nginx/bin; for name in sh sleep grep cat; do ln -s busybox nginx/bin/$name; done
echo root:x:0:0::/: >nginx/etc/passwd; echo root:x:0: >nginx/etc/group"#;

/// Gives a machine the images, the name server, and trust in the CA. `START_S`: how long nginx takes until it listens.
const CONNECT: &str = r#"
echo nameserver $CLIENT >/etc/resolv.conf; cp root.pem /etc/ssl/certs/ca-certificates.crt
# The default, RSA with 4,096 bits, would use much of the CPU that all machines share.
entry='"/traefik", "--global.checknewversion=false", "--certificatesresolvers.acme.acme.keytype=EC256"'
docker import -c "ENTRYPOINT [$entry]" -c "ENV DO_API_URL=$API" traefik.tar traefik:v3
docker import -c 'WORKDIR /data' redis.tar redis
# The official image has this stop signal, after which nginx finishes its requests. `import` cannot set it.
image=$(docker import -c "CMD [\"sh\", \"-c\", \"sleep ${START_S:-0}; exec /usr/sbin/nginx -c /nginx.conf\"]" nginx.tar)
container=$(docker create --stop-signal SIGQUIT $image)
docker commit $container nginx; docker rm $container"#;

pub(super) fn public_address(number: usize) -> String {
    format!("198.51.100.{number}")
}

/// Runs `work` in the network of a host. The threads that it starts stay there.
pub(super) fn at<T: Send>(host: &Namespace, work: impl FnOnce() -> T + Send) -> T {
    let network = File::open(format!("/proc/{}/ns/net", host.pid())).unwrap();
    thread::scope(|scope| {
        let worker = scope.spawn(|| {
            setns(network, CloneFlags::CLONE_NEWNET).unwrap();
            work()
        });
        worker.join().unwrap()
    })
}

pub(super) struct Internet<'a> {
    host: &'a Namespace,
    pub dir: PathBuf,
    pub providers: Providers,
    _pebble: Running,
}

impl<'a> Internet<'a> {
    /// At first, the name of the site has the addresses of all machines.
    pub(super) fn start(host: &'a Namespace, dir: &Path) -> Self {
        fs::create_dir(dir).unwrap();
        let providers = at(host, Providers::start);
        providers.state().site = ALL.to_vec();

        let config = json!({ "pebble": {
            "listenAddress": format!("{CLIENT}:14000"), "managementListenAddress": format!("{CLIENT}:15000"),
            "certificate": dir.join("api.pem"), "privateKey": dir.join("api.key"), "httpPort": 80, "tlsPort": 443,
        }});
        fs::write(dir.join("pebble.json"), config.to_string()).unwrap();
        let prepare = format!(
            "cd {}; echo nameserver {CLIENT} >resolv.conf; mount --bind resolv.conf /etc/resolv.conf
             openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=pebble -addext subjectAltName=IP:{CLIENT} -keyout api.key -out api.pem",
            dir.display()
        );
        host.sh(&prepare).unwrap();

        // By default, Pebble delays checks, refuses requests and skips checks at random.
        let variables = [("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_WFE_NONCEREJECT", "0"), ("PEBBLE_AUTHZREUSE", "0")];
        let variables = variables.map(|(name, value)| (name, value.to_owned()));
        let words = ["pebble", "-config", &dir.join("pebble.json").display().to_string()];
        let pebble = Running::start(host, &dir.join("pebble.log"), &words, &variables);

        let internet = Self { host, dir: dir.to_owned(), providers, _pebble: pebble };
        internet.pack_images();
        let get_root = format!("curl -fsS --cacert api.pem -o root.pem https://{CLIENT}:15000/roots/0");
        wait_for("the CA", || internet.sh(&get_root));
        internet
    }

    fn pack_images(&self) {
        self.sh(IMAGE_FILES).unwrap();
        fs::write(self.dir.join("nginx/nginx.conf"), NGINX_CONF).unwrap();
        // Traefik needs the dynamic loader, which `ldd` lists only for a program with libraries.
        let programs = [
            ("traefik", "/bin/true"),
            ("nginx", "/usr/sbin/nginx"),
            ("nginx", "/usr/bin/openssl"),
            ("redis", "/usr/bin/redis-server"),
            ("redis", "/usr/bin/redis-cli"),
        ];
        for (image, program) in programs {
            pack(program.as_ref(), &self.dir.join(image));
        }
    }

    /// The script that connects a machine to this internet. The machine has to see the folder `dir`.
    pub(super) fn connect_script(&self) -> String {
        format!("cd {}; CLIENT={CLIENT} API=http://{CLIENT}:{HTTP_PORT}{CONNECT}", self.dir.display())
    }

    /// A section of the tutorial, with the addresses of this CA and this ntfy.
    pub(super) fn tutorial_step(number: u32) -> String {
        let step = tutorial_step(number)
            .replace("https://acme-v02.api.letsencrypt.org/directory", &format!("https://{CLIENT}:14000/dir"))
            .replace("https://ntfy.example.org", &format!("http://{CLIENT}:{HTTP_PORT}"));
        assert!(!step.contains("letsencrypt.org"));
        step
    }

    pub(super) fn at_client<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        at(self.host, work)
    }

    fn sh(&self, script: &str) -> Result<String, String> {
        self.host.sh(&format!("cd {}; export no_proxy='*'\n{script}", self.dir.display()))
    }

    /// How many certificates have been ordered, with or without success.
    pub(super) fn orders(&self) -> usize {
        fs::read_to_string(self.dir.join("pebble.log")).unwrap().matches("POST /order-plz").count()
    }

    /// Requests a URL through one machine, and trusts only this CA.
    pub(super) fn curl(&self, machine: usize, arguments: &str) -> Result<String, String> {
        let only_this_ca = "--cacert root.pem --capath /nonexistent";
        self.sh(&format!("curl -fsS -m 20 {only_this_ca} --connect-to ::{}: {arguments}", public_address(machine)))
    }

    pub(super) fn page(&self, machine: usize) -> Result<(), String> {
        let text = self.curl(machine, &format!("https://{NAME}/"))?;
        if text.contains(PAGE) { Ok(()) } else { Err(text) }
    }

    #[track_caller]
    pub(super) fn wait_for_page(&self, machines: &[usize]) {
        for machine in machines {
            wait_for(&format!("the page through swarm{machine}"), || self.page(*machine));
        }
    }

    /// The serial number of the certificate that a client gets through this machine.
    pub(super) fn certificate(&self, machine: usize) -> String {
        let connect = format!("openssl s_client -connect {}:443 -servername {NAME}", public_address(machine));
        self.sh(&format!("{connect} | openssl x509 -noout -serial")).unwrap()
    }
}
