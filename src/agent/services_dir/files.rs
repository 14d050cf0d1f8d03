//! The files: their text, and the services in it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Read as _;
use std::path::Path;

use gossipd_client::api::{CHECK_HOST_LABEL, CheckSettings, EndpointSpec, FILE_LABEL, Port, TrafficSettings};
use gossipd_core::record::network::{Cidr, HOST_NETWORK, Protocol};
use gossipd_core::record::{self, mistyped_in_line};
use gossipd_core::reserved::NO_CHECK;
use serde::Deserialize;
use toml::Spanned;

use crate::agent::config::slips::{dotted_label, is_key_of};

/// Largest file, in bytes. This node has no room for the services of a larger one.
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Contents {
    #[serde(default)]
    service: Vec<Spanned<Entry>>,
}

/// A `[[service]]`. The keys are the options of `gossipctl endpoint add`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    port: u16,
    protocol: Option<String>,
    network: Option<String>,
    address: Option<String>,
    task: Option<String>,
    #[serde(default)]
    labels: BTreeMap<String, String>,
    check: Option<String>,
    check_host: Option<String>,
    check_interval: Option<String>,
    check_timeout: Option<String>,
    check_fall: Option<u32>,
    check_rise: Option<u32>,
    prefer: Option<String>,
    prefer_min: Option<u16>,
    weight: Option<u16>,
    min_usable: Option<u16>,
    #[serde(default)]
    tags: Vec<String>,
}

/// A service of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Registration {
    pub(super) file: String,
    pub(super) line: usize,
    pub(super) network: String,
    pub(super) spec: EndpointSpec,
    /// The daemon watches its port, unless it has a check.
    pub(super) is_watched: bool,
    /// The file names the task.
    has_task: bool,
}

impl Registration {
    /// The task of an entry whose name another entry has taken: `web-443`.
    fn task_with_port(&self) -> Option<String> {
        let (service, port) = (self.spec.service.as_ref()?, self.spec.ports.first()?);
        let protocol = if port.protocol == Protocol::Tcp { String::new() } else { format!("-{}", port.protocol) };
        Some(format!("{}-{}{protocol}", service.name, port.target))
    }

    /// The tasks that this entry can have had. Without the key `task`, that depends on the other files.
    pub(super) fn possible_tasks(&self) -> Vec<String> {
        if self.has_task {
            return Vec::from_iter(self.spec.task.clone());
        }
        self.spec.service.iter().map(|service| service.name.clone()).chain(self.task_with_port()).collect()
    }
}

/// Parses a file.
///
/// # Errors
/// `LINE: MESSAGE`.
pub(super) fn parse(file: &str, text: &str) -> Result<Vec<Registration>, String> {
    let line_ends: Vec<usize> = text.match_indices('\n').map(|(at, _)| at).collect();
    let line_at = |at: usize| line_ends.partition_point(|end| *end < at) + 1;
    let parsed: Contents = toml::from_str(text).map_err(|error| {
        let line = error.span().map_or(1, |span| line_at(span.start));
        let is_single = text.lines().nth(line - 1).is_some_and(|line| line.trim_start().starts_with("[service]"));
        let hint = if is_single {
            "; write [[service]], with two brackets, as a file can have several services".to_owned()
        } else {
            dotted_label(&error, text, line)
        };
        format!("{line}: {}{hint}{}", error.message(), mistyped_in_line(text, line))
    })?;
    let register = |entry: Spanned<Entry>| {
        let line = line_at(entry.span().start);
        entry.into_inner().registration(file, line).map_err(|error| format!("{line}: {error}"))
    };
    parsed.service.into_iter().map(register).collect()
}

/// Whether a `[[service]]` can have this key.
pub(super) fn is_key(key: &str) -> bool {
    is_key_of::<Entry>(key)
}

impl Entry {
    fn registration(self, file: &str, line: usize) -> Result<Registration, String> {
        let Self { name, port, protocol, network, address, task, mut labels, check, .. } = self;
        let has_task = task.is_some();
        let protocol = protocol.as_deref().map_or(Ok(Protocol::Tcp), str::parse);
        let protocol = protocol.map_err(|error: record::RecordError| error.to_string())?;
        let settings = CheckSettings {
            interval: self.check_interval,
            timeout: self.check_timeout,
            fall: self.check_fall,
            rise: self.check_rise,
        };
        // Until its new check is stored, an entry is still watched. Otherwise a dead server would return for that moment, and stay.
        let is_watched = check.as_deref() != Some(NO_CHECK);
        match check.filter(|check| check != NO_CHECK) {
            Some(url) => labels.extend(settings.labels(url)),
            None if settings == CheckSettings::default() && self.check_host.is_none() => {}
            None => return Err(format!("service {name:?} has settings of a check, but no check")),
        }
        labels.extend(self.check_host.map(|host| (CHECK_HOST_LABEL.to_owned(), host)));
        let Self { prefer, prefer_min, weight, tags, min_usable, .. } = self;
        labels.extend(TrafficSettings { prefer, prefer_min, weight, tags, min_usable }.labels());
        labels.insert(FILE_LABEL.to_owned(), file.to_owned());
        let addresses = address.as_deref().map(Cidr::with_prefix).into_iter().collect();
        let of_service = EndpointSpec::of_service(name, task, vec![Port::of_machine(protocol, port)]);
        let spec = EndpointSpec { addresses, labels, ..of_service };
        let network = network.unwrap_or_else(|| HOST_NETWORK.to_owned());
        Ok(Registration { file: file.to_owned(), line, network, spec, is_watched, has_task })
    }
}

/// The text of a file.
///
/// # Errors
/// `LINE: MESSAGE`.
fn text_of(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    read.map_err(|error| format!("1: {error}"))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(format!("1: the file is larger than {FILE_BYTES_MAX} bytes: divide it into several"));
    }
    record::decode_text(&bytes).map_err(|error| format!("1: {error}"))
}

/// The files in the directory with their text, by name. A missing directory is empty.
pub(super) fn read(dir: &Path) -> Result<BTreeMap<String, Result<String, String>>, String> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        Err(error) => return Err(format!("{}: {error}", dir.display())),
    };
    let mut files = BTreeMap::new();
    for path in entries.flatten().map(|entry| entry.path()) {
        let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        let folded = name.to_lowercase();
        if name.starts_with('.') {
            continue;
        }
        if folded.ends_with(".toml") {
            files.insert(name, text_of(&path));
        } else if let Some(meant) = folded.strip_suffix(".txt").filter(|meant| meant.ends_with(".toml")) {
            files.insert(name, Err(format!("1: this file is not read: rename it to {meant}")));
        }
    }
    Ok(files)
}

/// The names in the directory that [`read`] leaves out, except hidden files, notes, and copies such as `web.toml.disabled`.
pub(super) fn unread(dir: &Path) -> BTreeSet<String> {
    let is_meant = |name: &String| {
        let folded = name.to_lowercase();
        !folded.starts_with('.') && !folded.starts_with("readme") && !folded.contains(".toml")
    };
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).filter(is_meant).collect()
}

/// Gives each service a task of its own. The first one of several with the same name keeps it, and `web` with port 443 gets
/// `web-443`. Returns the services that cannot have one, with the reason.
pub(super) fn name_tasks(services: Vec<Registration>) -> (Vec<Registration>, Vec<(Registration, String)>) {
    let key = |service: &Registration| (service.network.clone(), service.spec.task.clone());
    let mut places = BTreeMap::new();
    let mut taken: BTreeSet<_> = services.iter().filter(|service| service.has_task).map(key).collect();
    let (mut named, mut refused) = (Vec::new(), Vec::new());
    for mut service in services {
        if !service.has_task && !taken.insert(key(&service)) {
            service.spec.task = service.task_with_port();
        }
        let place = format!("{}:{}", service.file, service.line);
        match places.get(&key(&service)) {
            None => {
                places.insert(key(&service), place);
                named.push(service);
            }
            Some(first) => {
                let task = service.spec.task.clone().unwrap_or_default();
                refused.push((service, format!("{first} has the task {task:?} already: give this one another 'task'")));
            }
        }
    }
    (named, refused)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_has_the_defaults_of_endpoint_add() {
        let text = "# web\n[[service]]\nname = \"web\"\nport = 80\ncheck = \"tcp://127.0.0.1:80\"\ncheck_fall = 3\n\n[[service]]\nname = \"dns\"\nport = 53\nprotocol = \"udp\"\ntask = \"dns-1\"\nnetwork = \"back\"\naddress = \"10.0.0.5/24\"\n";
        let services = parse("web.toml", text).unwrap();
        let [web, dns] = services.as_slice() else { panic!("{services:?}") };
        assert_eq!((web.line, web.network.as_str(), web.spec.task.as_deref()), (2, "host", Some("web")));
        let labels: Vec<_> = web.spec.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(labels, ["gossipd.check=tcp://127.0.0.1:80", "gossipd.check.fall=3", "gossipd.file=web.toml"]);
        assert_eq!((dns.line, dns.network.as_str(), dns.spec.task.as_deref()), (8, "back", Some("dns-1")));
        assert_eq!(
            (dns.spec.ports[0].protocol, dns.spec.addresses.as_slice()),
            (Protocol::Udp, &["10.0.0.5/24".to_owned()][..])
        );
    }

    #[test]
    fn mistake_is_reported_with_its_line() {
        for (text, expected) in [
            ("[[service]]\nname = \"web\"\n", "1: missing field `port`"),
            ("[[service]]\nname = \"web\"\nport = 80\nchekc = \"x\"\n", "4: unknown field `chekc`"),
            ("\n[[service]]\nname = \"web\"\nport = 80\nprotocol = \"icmp\"\n", "2: "),
            ("[[service]]\nname = \"web\"\nport = 80\ncheck_fall = 2\n", "1: service \"web\" has settings of a check"),
            ("a = [\n", "1: "),
            ("[[service]]\nname = \u{201c}web\u{201d}\n", "2: "),
        ] {
            let error = parse("web.toml", text).unwrap_err();
            assert!(error.starts_with(expected), "{text}: {error}");
        }
    }

    #[test]
    fn services_with_one_name_get_tasks_of_their_own() {
        let entry =
            |name: &str, port: &str, more: &str| format!("[[service]]\nname = \"{name}\"\nport = {port}\n{more}");
        let text = [
            entry("web", "80", ""),
            entry("web", "443", ""),
            entry("web", "443", "protocol = \"udp\"\n"),
            entry("web", "80", "network = \"back\"\n"),
            entry("web", "443", ""),
            entry("api", "1", "task = \"db\"\n"),
            entry("db", "2", ""),
            entry("api", "3", "task = \"db\"\n"),
        ];
        let (named, refused) = name_tasks(parse("a.toml", &text.concat()).unwrap());
        let tasks: Vec<_> = named.iter().map(|service| service.spec.task.as_deref().unwrap()).collect();
        assert_eq!(tasks, ["web", "web-443", "web-443-udp", "web", "db", "db-2"]);
        let reasons: Vec<_> = refused.iter().map(|(service, why)| format!("{}: {why}", service.line)).collect();
        let expected = |line: u32, first: u32, task: &str| {
            format!("{line}: a.toml:{first} has the task {task:?} already: give this one another 'task'")
        };
        assert_eq!(reasons, [expected(15, 4, "web-443"), expected(25, 18, "db")]);
    }

    #[test]
    fn files_as_people_save_them_are_read_or_reported() {
        let dir = tempfile::tempdir().unwrap();
        let text = "[[service]]\r\nname = \"web\"\r\nport = 80\r\n";
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (name, bytes) in [
            ("API.TOML", format!("\u{feff}{text}").into_bytes()),
            ("api.toml.txt", text.into()),
            ("utf16.toml", [&[0xff, 0xfe], &utf16[..]].concat()),
            ("latin1.toml", b"# caf\xe9\n".to_vec()),
            ("off.toml.disabled", text.into()),
            (".web.toml.swp", text.into()),
        ] {
            fs::write(dir.path().join(name), bytes).unwrap();
        }
        let files = read(dir.path()).unwrap();
        let errors: Vec<_> =
            files.iter().filter_map(|(name, text)| Some((name.as_str(), text.as_ref().err()?))).collect();
        let encoding = "1: line 1 is not UTF-8: save the file with that encoding".to_owned();
        let name = "1: this file is not read: rename it to api.toml".to_owned();
        assert_eq!(errors, [("api.toml.txt", &name), ("latin1.toml", &encoding)]);
        assert_eq!(files.len(), 4);
        for name in ["API.TOML", "utf16.toml"] {
            assert_eq!(parse(name, files[name].as_ref().unwrap()).unwrap().len(), 1, "{name}");
        }
        File::create(dir.path().join("large.toml")).unwrap().set_len(FILE_BYTES_MAX + 1).unwrap();
        assert!(read(dir.path()).unwrap()["large.toml"].as_ref().unwrap_err().contains("larger than"));
    }
}
