//! Kept connections against a server on loopback that counts connections and requests.

use std::future::pending;
use std::net::Ipv4Addr;
use std::time::SystemTime;

use gossipd_core::ca::{Authority, NodeKey};
use gossipd_core::record::spec::Hlc;
use gossipd_core::record::{ClusterId, Role};
use tokio::net::TcpListener;

use super::*;
use crate::agent::net::tcp::{Request, TIMEOUT_MAX, Topic};
use crate::agent::net::tls;

const ID: NodeId = NodeId::from_bytes([1; 16]);

/// The requests on each connection so far.
type Seen = Arc<Mutex<Vec<Vec<String>>>>;

struct Lab {
    kept: Kept,
    addr: SocketAddr,
    seen: Seen,
    configs: watch::Sender<Arc<Configs>>,
    rights: watch::Sender<()>,
}

/// Echoes each request. The request says what happens next.
async fn serve(mut request: Request, seen: Seen, number: usize) {
    let mut body = Some(std::mem::take(&mut request.body));
    while let Some(text) = body.take().map(|body| String::from_utf8(body).unwrap()) {
        lock(&seen)[number].push(text.clone());
        match text.as_str() {
            "crash" => return,
            "never answer" => pending().await,
            _ => request.answer(text.as_bytes()).await.unwrap(),
        }
        match text.as_str() {
            "then boot" => return,
            "then vanish" => pending().await,
            _ if !request.is_pinged(LIFETIME).await => return,
            _ => body = request.read_next().await,
        }
    }
}

impl Lab {
    /// Both sides have a certificate that is valid for so long.
    async fn new(validity: Duration) -> Self {
        let (now, key) = (SystemTime::now(), NodeKey::generate().unwrap());
        let (ca, _, authority) =
            Authority::create(ClusterId::from_bytes([1; 16]), NodeKey::generate().unwrap(), now).unwrap();
        let issued = authority.issue(ID, Role::Worker, key.public(), validity, now, Hlc::default()).unwrap();
        let member = Arc::new(tls::member([ca.as_slice()], &ca, &issued.certificate, key.der()).unwrap());
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let (addr, seen, server) = (listener.local_addr().unwrap(), Seen::default(), Arc::clone(&member.server));
        let noted = Arc::clone(&seen);
        tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                let (server, noted) = (Arc::clone(&server), Arc::clone(&noted));
                tokio::spawn(async move {
                    let Ok(request) = Request::read(tcp, server).await else { return };
                    lock(&noted).push(Vec::new());
                    let number = lock(&noted).len() - 1;
                    serve(request, noted, number).await;
                });
            }
        });
        let (configs, rights) = (watch::Sender::new(member), watch::Sender::new(()));
        let kept = Kept::new(Revocations { configs: configs.subscribe(), rights: rights.subscribe() });
        Self { kept, addr, seen, configs, rights }
    }

    /// Returns whether the request was answered.
    async fn ask(&self, text: &str) -> bool {
        let config = Arc::clone(&self.configs.borrow().keeping_client);
        let open = async |left| Connection::open(self.addr, config, left).await;
        let Some(mut turn) = self.kept.turn((self.addr, ID)).await else {
            return open(TIMEOUT_MAX).await.unwrap().ask(Topic::Rpc, text.as_bytes()).await.is_ok();
        };
        let Ok(mut connection) = Box::pin(turn.connect(TIMEOUT_MAX, open)).await else { return false };
        connection.exchange(Topic::Rpc, text.as_bytes()).await.map(|_| turn.keep(connection)).is_ok()
    }

    fn seen(&self) -> Vec<Vec<String>> {
        lock(&self.seen).clone()
    }
}

#[tokio::test]
async fn request_after_a_boot_or_beside_a_vanished_machine_gets_a_new_connection() {
    let lab = Lab::new(Duration::from_hours(1)).await;
    for text in ["a", "then boot", "then vanish", "b", "c"] {
        assert!(lab.ask(text).await, "{text}");
    }
    assert_eq!(lab.seen(), [vec!["a", "then boot"], vec!["then vanish"], vec!["b", "c"]]);
}

#[tokio::test]
async fn request_without_an_answer_is_not_sent_again() {
    let lab = Lab::new(Duration::from_hours(1)).await;
    assert_eq!([lab.ask("a").await, lab.ask("crash").await, lab.ask("b").await], [true, false, true]);
    assert_eq!(lab.seen(), [vec!["a", "crash"], vec!["b"]]);
}

#[tokio::test]
async fn long_request_holds_back_no_other_request() {
    let lab = Lab::new(Duration::from_hours(1)).await;
    tokio::select! {
        biased;
        _ = lab.ask("never answer") => panic!("the first request has ended first"),
        is_answered = lab.ask("a") => assert!(is_answered),
    }
}

#[tokio::test]
async fn other_rights_or_certificates_end_the_connection() {
    let lab = Lab::new(Duration::from_hours(1)).await;
    assert!(lab.ask("a").await);
    lab.rights.send_replace(());
    tokio::task::yield_now().await;
    assert!(lab.ask("b").await);
    lab.configs.send_modify(|_| {});
    tokio::task::yield_now().await;
    assert!(lab.ask("c").await);
    assert_eq!(lab.seen(), [["a"], ["b"], ["c"]]);
}

#[tokio::test]
async fn connection_does_not_outlive_its_certificate() {
    let validity = Duration::from_secs(4);
    let lab = Lab::new(validity).await;
    assert!(lab.ask("a").await);
    sleep(validity + Duration::from_secs(2)).await;
    assert!(!lab.ask("b").await);
    assert_eq!(lab.seen(), [["a"]]);
}

#[tokio::test]
async fn places_are_limited_and_gone_after_their_lifetime() {
    let lab = Lab::new(Duration::from_hours(1)).await;
    let mut turns = 0;
    for port in 0..2 * KEPT_MAX {
        let addr = SocketAddr::new(lab.addr.ip(), u16::try_from(port).unwrap());
        turns += usize::from(lab.kept.turn((addr, ID)).await.is_some());
    }
    assert_eq!(turns, KEPT_MAX);
    tokio::task::yield_now().await;
    tokio::time::pause();
    sleep(2 * LIFETIME).await;
    assert_eq!(lock(&lab.kept.places).len(), 0);
}
