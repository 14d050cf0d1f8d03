//! Mocks of the providers that the tutorial uses: a name server for `example.com`, DigitalOcean's API for its records, and ntfy.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{IpAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::internet::{CLIENT, NAME, public_address};

/// The port of the DNS API and of ntfy.
pub(super) const HTTP_PORT: u16 = 8053;
const ZONE: &str = "example.com";
/// The token as the tutorial prints it.
const AUTHORIZATION: &str = "Bearer YOUR-TOKEN";
/// How often a server checks whether the test is over.
const POLL: Duration = Duration::from_millis(20);

const DNS_HEADER_BYTES: usize = 12;
const TYPE_A: u8 = 1;
const TYPE_NS: u8 = 2;
const TYPE_SOA: u8 = 6;
const TYPE_TXT: u8 = 16;

#[derive(Debug)]
pub(super) struct Alert {
    pub received: Instant,
    /// The number of the machine that has sent it.
    pub sender: usize,
    pub subject: String,
    pub text: String,
}

#[derive(Default)]
pub(super) struct State {
    /// The numbers of the machines in the A records of the site.
    pub site: Vec<usize>,
    /// The DNS API refuses the requests of this machine.
    pub refused: Option<usize>,
    pub refusals: usize,
    pub alerts: Vec<Alert>,
    /// The TXT records of the DNS challenge, by id.
    challenges: BTreeMap<usize, String>,
    last_id: usize,
}

/// The servers stop when this is dropped.
pub(super) struct Providers(Arc<Mutex<State>>);

impl Providers {
    /// Listens in the network namespace of the calling thread.
    pub(super) fn start() -> Self {
        let state = Arc::default();

        let dns = UdpSocket::bind((CLIENT, 53)).unwrap();
        let weak = Arc::downgrade(&state);
        thread::spawn(move || serve_dns(&dns, &weak));

        let http = TcpListener::bind((CLIENT, HTTP_PORT)).unwrap();
        let weak = Arc::downgrade(&state);
        thread::spawn(move || serve_http(&http, &weak));

        Self(state)
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }
}

fn serve_dns(socket: &UdpSocket, state: &Weak<Mutex<State>>) {
    socket.set_read_timeout(Some(POLL * 10)).unwrap();
    let mut query = [0; 1500];
    while let Some(state) = state.upgrade() {
        if let Ok((length, from)) = socket.recv_from(&mut query) {
            let response = dns_response(&query[..length], &state.lock().unwrap());
            let _ = socket.send_to(&response, from);
        }
    }
}

fn with_length(text: &str) -> Vec<u8> {
    [&[u8::try_from(text.len()).unwrap()], text.as_bytes()].concat()
}

fn encoded(name: &str) -> Vec<u8> {
    name.split('.').flat_map(with_length).chain([0]).collect()
}

fn dns_response(query: &[u8], state: &State) -> Vec<u8> {
    let question = &query[DNS_HEADER_BYTES..];
    let name_bytes = question.iter().position(|byte| *byte == 0).unwrap() + 1;
    let name = question[..name_bytes].to_ascii_lowercase();
    let kind = question[name_bytes + 1];

    let server = format!("ns.{ZONE}");
    let octets = |address: &str| address.split('.').map(|octet| octet.parse::<u8>().unwrap()).collect();
    let records: Vec<Vec<u8>> = match kind {
        TYPE_A if name == encoded(NAME) => state.site.iter().map(|number| octets(&public_address(*number))).collect(),
        TYPE_A if name == encoded(&server) => vec![octets(CLIENT)],
        TYPE_NS if name == encoded(ZONE) => vec![encoded(&server)],
        // The serial number and the four timers are 1.
        TYPE_SOA if name == encoded(ZONE) => vec![[encoded(&server).repeat(2), [0, 0, 0, 1].repeat(5)].concat()],
        TYPE_TXT if name == encoded(&format!("_acme-challenge.{NAME}")) => {
            state.challenges.values().map(|text| with_length(text)).collect()
        }
        _ => Vec::new(),
    };

    // The response is authoritative. Names outside the zone, such as that of Docker Hub, do not exist.
    let code = if name.ends_with(&encoded(ZONE)) { 0 } else { 3 };
    let header = [0x85, 0x80 | code, 0, 1, 0, u8::try_from(records.len()).unwrap(), 0, 0, 0, 0];
    let mut response = [&query[..2], &header, &question[..name_bytes + 4]].concat();
    for data in records {
        // A pointer to the name in the question, the type, the class IN, a TTL of 0, and the length.
        response.extend([0xc0, 0x0c, 0, kind, 0, 1, 0, 0, 0, 0, 0, u8::try_from(data.len()).unwrap()]);
        response.extend(data);
    }
    response
}

fn serve_http(listener: &TcpListener, state: &Weak<Mutex<State>>) {
    listener.set_nonblocking(true).unwrap();
    while let Some(state) = state.upgrade() {
        let Ok((mut stream, _)) = listener.accept() else {
            thread::sleep(POLL);
            continue;
        };
        // A machine can lose power in the middle of a request.
        thread::spawn(move || {
            let request = Request::read(&stream)?;
            let (status, body) = http_response(request, &mut state.lock().unwrap());
            write!(stream, "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len())
                .ok()
        });
    }
}

struct Request {
    sender: usize,
    method: String,
    path: String,
    /// The names are in lower case.
    headers: BTreeMap<String, String>,
    body: String,
}

impl Request {
    fn read(stream: &TcpStream) -> Option<Self> {
        let IpAddr::V4(sender) = stream.peer_addr().ok()?.ip() else { return None };
        let mut reader = BufReader::new(stream);
        let mut head = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
        let first = head.next()?;
        let header = |line: String| line.split_once(": ").map(|(name, value)| (name.to_lowercase(), value.to_owned()));
        let headers: BTreeMap<_, _> = head.filter_map(header).collect();

        let length = headers.get("content-length").map_or(0, |length| length.parse().unwrap());
        let mut body = String::new();
        reader.take(length).read_to_string(&mut body).ok()?;

        let mut words = first.split(' ').map(str::to_owned);
        Some(Self { sender: sender.octets()[3].into(), method: words.next()?, path: words.next()?, headers, body })
    }
}

fn http_response(request: Request, state: &mut State) -> (&'static str, String) {
    let Request { sender, method, path, headers, body } = request;
    let Some(record) = path.strip_prefix(&format!("/v2/domains/{ZONE}/records")) else {
        state.alerts.push(Alert { received: Instant::now(), sender, subject: headers["title"].clone(), text: body });
        return ("200 OK", String::new());
    };
    if headers["authorization"] != AUTHORIZATION || state.refused == Some(sender) {
        state.refusals += 1;
        return ("401 Unauthorized", json!({ "id": "unauthorized", "message": "refused" }).to_string());
    }

    if method == "DELETE" {
        state.challenges.remove(&record.trim_start_matches('/').parse().unwrap());
        return ("204 No Content", String::new());
    }
    let record: Value = serde_json::from_str(&body).unwrap();
    state.last_id += 1;
    state.challenges.insert(state.last_id, record["data"].as_str().unwrap().to_owned());
    ("201 Created", json!({ "domain_record": { "id": state.last_id } }).to_string())
}
