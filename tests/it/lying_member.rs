//! Attacks by a member: the test reads the private key in a worker's state directory, and makes false claims about other
//! members over TLS.
//!
//! `sim/tests/it/lying_member.rs` has the same attacks in datagrams, where it controls the session keys, too.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, thread};

use gossipd::node::endpoints::store::EndpointStore;
use gossipd::record::network::NetworkId;
use gossipd::record::spec::{Hlc, SpecEntry, SpecValue, Subject, Timestamp};
use gossipd::record::{ClusterId, NodeId, NodeMeta, Status, Version};
use gossipd::wire::certificate::Credential;
use gossipd::wire::endpoint_delta::{Delta, EndpointReply, EndpointRequest, IWant, Scope, TableProof};
use gossipd::wire::evidence::{Evidence, FailureReport, Incarnation};
use gossipd::wire::rpc::{Liveness, MemberEntry, Reply, Request};
use gossipd::wire::signed_meta::{Head, SignedMeta};
use gossipd::wire::signed_spec::{Batch, SignedSpec};
use rustls::pki_types::PrivatePkcs8KeyDer;

use crate::harness::{Node, start_cluster, wait_all_ready, wait_for, wait_for_status};
use crate::hostile::{ClientKey, RPC, framed, response_to, stable_members};

/// An address where nothing answers.
const ELSEWHERE: Ipv4Addr = Ipv4Addr::new(127, 9, 9, 9);

/// What a worker's state directory contains.
struct Stolen {
    cluster: ClusterId,
    credential: Credential,
    key: ClientKey,
}

impl Stolen {
    fn from(node: &Node) -> Self {
        let text = fs::read_to_string(node.state_dir().join("cluster.json")).unwrap();
        let stored: serde_json::Value = serde_json::from_str(&text).unwrap();
        let bytes = |field: &str| hex::decode(stored[field].as_str().unwrap()).unwrap();
        let (certificate, key) = (bytes("certificate"), bytes("private_key"));
        Self {
            cluster: serde_json::from_value(stored["cluster_id"].clone()).unwrap(),
            credential: Credential::new(&certificate, &key).unwrap(),
            key: (vec![certificate.into(), bytes("ca_certificate").into()], PrivatePkcs8KeyDer::from(key).into()),
        }
    }

    /// Sends a request as the member; none: there was no reply.
    fn ask(&self, to: SocketAddr, request: &Request) -> Option<Reply> {
        let reply = response_to(to, Some(&self.key), &framed(RPC, &request.to_bytes()));
        Reply::from_bytes(reply.get(5..)?).ok()
    }

    fn meta(&self, from: SocketAddr, of: NodeId) -> SignedMeta {
        match self.ask(from, &Request::FetchMeta { owners: vec![of] }) {
            Some(Reply::Meta(metas)) => metas.into_iter().next().unwrap(),
            reply => panic!("{reply:?}"),
        }
    }

    /// Metadata in the victim's name. It has the victim's certificate, but the thief's signature.
    fn forge(&self, truth: &SignedMeta, change: impl FnOnce(&mut Head, &mut NodeMeta)) -> SignedMeta {
        let (mut head, mut meta) = (truth.head, truth.meta().unwrap());
        head.version.seq += 1_000;
        change(&mut head, &mut meta);
        SignedMeta::sign(self.cluster, &self.credential, head, &meta).with_certificate(Arc::clone(&truth.certificate))
    }

    /// An entry with all evidence that the thief can make.
    fn entry(&self, meta: SignedMeta, liveness: Liveness, incarnation: u16, accomplice: NodeId) -> MemberEntry {
        let Head { owner: node, version, .. } = meta.head;
        let of = Incarnation { node, generation: version.generation, number: incarnation };
        let report =
            |reporter| FailureReport { reporter, signature: self.credential.sign(&of.failure_text(self.cluster)) };
        let own = self.credential.certified().id;
        let refutation = self.credential.sign(&of.alive_text(self.cluster, None));
        let evidence = match liveness {
            Liveness::Alive => Evidence::Refutation(refutation),
            Liveness::Suspect => Evidence::Suspicion(report(own), Some(refutation)),
            Liveness::Down => Evidence::Failure([report(own), report(accomplice)], Some(refutation)),
        };
        MemberEntry { meta, incarnation, liveness, evidence, maintenance_ms: 0 }
    }

    /// The victim's attachments, as if its overlay traffic went elsewhere.
    fn false_attachment(&self, from: SocketAddr, victim: NodeId) -> Delta {
        let want = IWant { scope: Scope::Attachments, owner: victim, since: Version::NONE };
        let fetch = EndpointRequest::Fetch { wants: vec![want], deltas: Vec::new() };
        let truth = match self.ask(from, &Request::Endpoints(fetch)) {
            Some(Reply::Endpoints(EndpointReply::Deltas { mut deltas, .. })) => deltas.remove(0),
            reply => panic!("{reply:?}"),
        };
        let network: NetworkId = truth.changes[0].key.network();
        let version = Version { seq: truth.version().seq + 1, ..truth.version() };
        let written = EndpointStore::new(victim).attach(1, network, "web".to_owned(), ELSEWHERE.into(), None).unwrap();
        let forged = Delta { history: vec![version], ..(*written.deltas[0]).clone() };
        let content_hash = forged.proof.content_hash;
        let signature = self.credential.sign(&forged.version_ref().signed_text(self.cluster, &content_hash));
        Delta { proof: TableProof { content_hash, signature }, ..forged }
    }

    /// Removes the victim from the cluster, with a worker's signature.
    fn false_removal(&self, victim: NodeId) -> Request {
        let signer = self.credential.certified().id;
        let at = Hlc::from_ms(u64::try_from(std::time::UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap());
        let entry = SpecEntry {
            subject: Subject::Node(victim),
            value: SpecValue::Removed,
            reason: None,
            deadline_ms: None,
            timestamp: Timestamp { at, signer },
        };
        let signed = SignedSpec::sign(&entry, self.cluster, &self.credential);
        Request::PushSpecs { specs: Batch::by_signer(std::iter::once(&signed)) }
    }
}

/// Tells all lies about `victim` to `to`.
fn attack(stolen: &Stolen, to: SocketAddr, truth: &SignedMeta, accomplice: NodeId, attachment: &Delta) {
    let victim = truth.head.owner;
    let left = stolen.forge(truth, |_, meta| meta.left = true);
    let moved = stolen.forge(truth, |head, _| {
        head.version.generation += 1;
        head.addr = (ELSEWHERE, 7946).into();
    });
    let invented = stolen.forge(truth, |head, _| head.owner = NodeId::from_bytes([0xee; 16]));
    let own_certificate = Arc::clone(stolen.credential.certificate());
    let members = vec![
        stolen.entry(left, Liveness::Down, 0, accomplice),
        stolen.entry(moved, Liveness::Alive, 0, accomplice),
        stolen.entry(invented.with_certificate(own_certificate), Liveness::Alive, 0, accomplice),
        stolen.entry(truth.clone(), Liveness::Down, 0, accomplice),
        stolen.entry(truth.clone(), Liveness::Alive, u16::MAX, accomplice),
    ];
    for member in members {
        stolen.ask(to, &Request::PushMembers { members: vec![member] });
    }
    let fetch = EndpointRequest::Fetch { wants: Vec::new(), deltas: vec![attachment.clone()] };
    stolen.ask(to, &Request::Endpoints(fetch));
    stolen.ask(to, &stolen.false_removal(victim));
}

#[test]
#[ignore = "slow"]
fn keys_of_a_worker_change_nothing_about_other_members() {
    let mut nodes = start_cluster(&["a", "b", "c", "d"]);
    nodes.iter().for_each(|node| drop(node.ctl(&["network", "attach", "web"]).ok()));
    let stolen = Stolen::from(&nodes[3]);
    let attached = |node: &Node| node.ctl(&["network", "inspect", "web"]).ok();
    wait_for("all attachments", || {
        let all = attached(&nodes[0]);
        if nodes.iter().all(|node| all.contains(&node.id())) { Ok(()) } else { Err(all) }
    });
    let before: Vec<_> = nodes[..3].iter().map(|node| (stable_members(node), attached(node))).collect();
    let id = |node: &Node| node.id().parse::<NodeId>().unwrap();
    let (victim, accomplice) = (id(&nodes[1]), id(&nodes[2]));
    let manager = nodes[0].addr();
    let truth = stolen.meta(manager, victim);
    let attachment = stolen.false_attachment(manager, victim);
    for _ in 0..20 {
        nodes[..3].iter().for_each(|node| attack(&stolen, node.addr(), &truth, accomplice, &attachment));
        for observer in [&nodes[0], &nodes[2]] {
            let member = observer.member(&victim.to_string()).unwrap();
            assert_ne!(member.status, Status::Left, "{member:?}");
        }
        thread::sleep(Duration::from_millis(20));
    }
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
    let after: Vec<_> = nodes[..3].iter().map(|node| (stable_members(node), attached(node))).collect();
    assert_eq!(after, before);

    // Nor do they hide a failure.
    nodes[1].kill();
    let observers = [&nodes[0], &nodes[2]];
    for _ in 0..20 {
        observers.iter().for_each(|node| attack(&stolen, node.addr(), &truth, accomplice, &attachment));
    }
    observers.iter().for_each(|node| drop(wait_for_status(node, &victim.to_string(), Status::Down)));
}
