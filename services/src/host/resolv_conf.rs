//! The file `resolv.conf` of the host, as its other readers understand it: glibc and musl for programs, Docker for containers.
//!
//! * Words are separated by spaces and tabs. What follows the address of a name server counts for nothing.
//! * The first [`SERVERS_MAX`] name servers count. The last `search` or `domain` does, and all `options` do.
//! * An IPv4 address may have the short forms of `inet_aton`, and an IPv6 address names its interface after `%`.
//! * Docker takes lines that begin with spaces, and glibc does not. Containers read the file through Docker.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6};
use std::path::Path;

/// glibc, musl and Docker ask no more.
const SERVERS_MAX: usize = 3;
/// The largest `ndots`, in glibc and musl.
const NDOTS_MAX: u32 = 15;
const DNS_PORT: u16 = 53;

/// A name server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NameServer {
    pub(crate) address: IpAddr,
    /// The interface of a link-local address.
    pub(crate) zone: Option<String>,
}

impl NameServer {
    fn parse(text: &str) -> Option<Self> {
        if let Some(address) = parse_v4(text) {
            return Some(Self { address: address.into(), zone: None });
        }
        let (address, zone) = text.split_once('%').map_or((text, None), |(address, zone)| (address, Some(zone)));
        let address = IpAddr::V6(address.parse().ok()?);
        Some(Self { address, zone: zone.map(str::to_owned) })
    }

    /// Where it takes queries. None: the interface does not exist.
    pub(crate) fn socket(&self) -> Option<SocketAddr> {
        let (IpAddr::V6(address), Some(zone)) = (self.address, &self.zone) else {
            return Some(SocketAddr::new(self.address, DNS_PORT));
        };
        // A path in the place of a name leads nowhere: names of interfaces have no slash.
        let index = || fs::read_to_string(Path::new("/sys/class/net").join(zone.replace('/', "")).join("ifindex"));
        let scope = zone.parse().ok().or_else(|| index().ok()?.trim().parse().ok())?;
        Some(SocketAddrV6::new(address, DNS_PORT, 0, scope).into())
    }
}

/// An IPv4 address with one to four numbers, each decimal, octal or hexadecimal: `127.1` is 127.0.0.1.
fn parse_v4(text: &str) -> Option<Ipv4Addr> {
    let number = |part: &str| {
        let (digits, radix) = match part.strip_prefix("0x").or_else(|| part.strip_prefix("0X")) {
            Some(digits) => (digits, 16),
            None if part.len() > 1 && part.starts_with('0') => (part, 8),
            None => (part, 10),
        };
        let is_number = digits.chars().all(|digit| digit.is_digit(radix));
        u32::from_str_radix(digits, radix).ok().filter(|_| is_number)
    };
    let numbers: Vec<u32> = text.split('.').map(number).collect::<Option<_>>()?;
    let (last, first) = numbers.split_last()?;
    let places = 4_usize.checked_sub(first.len()).filter(|places| *places > 0)?;
    let fits = first.iter().all(|byte| *byte < 256) && u64::from(*last) < 1 << (8 * places);
    let high = first.iter().enumerate().map(|(place, byte)| byte << (24 - 8 * place)).sum::<u32>();
    fits.then(|| Ipv4Addr::from_bits(high | last))
}

/// What a file says.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ResolvConf {
    pub(crate) servers: Vec<NameServer>,
    pub(crate) search: Vec<String>,
    pub(crate) options: Vec<String>,
}

impl ResolvConf {
    /// Reads a file. One that does not exist says nothing.
    pub(crate) fn read(path: &str) -> Self {
        // Comments may have any bytes.
        Self::parse(&String::from_utf8_lossy(&fs::read(path).unwrap_or_default()))
    }

    pub(crate) fn parse(text: &str) -> Self {
        let mut found = Self::default();
        for line in text.lines() {
            let is_comment = |word: &&str| word.starts_with(['#', ';']);
            let mut words = line.split_whitespace().take_while(|word| !is_comment(word));
            match words.next() {
                Some("nameserver") => found.servers.extend(words.next().and_then(NameServer::parse)),
                Some("search" | "domain") => found.search = words.map(str::to_owned).collect(),
                Some("options") => found.options.extend(words.map(str::to_owned)),
                _ => {}
            }
        }
        found.servers.truncate(SERVERS_MAX);
        found
    }

    /// Whether queries begin with another server each time.
    pub(crate) fn rotates(&self) -> bool {
        self.options.iter().any(|option| option == "rotate")
    }
}

/// How many dots a name needs to be tried before those with a search domain. None: no option says so.
pub(crate) fn ndots<'a>(options: impl IntoIterator<Item = &'a str>) -> Option<u32> {
    let numbers = options.into_iter().filter_map(|option| option.strip_prefix("ndots:")?.parse().ok());
    numbers.last().map(|number: u32| number.min(NDOTS_MAX))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

    use super::*;
    use crate::random::numbers;

    #[test]
    fn addresses_have_the_forms_that_glibc_reads() {
        for (text, expected) in [
            ("10.130.0.9", Some("10.130.0.9")),
            ("127.1", Some("127.0.0.1")),
            ("10.1.257", Some("10.1.1.1")),
            ("0x7f000001", Some("127.0.0.1")),
            ("010.0.0.1", Some("8.0.0.1")),
            ("10.0.0.256", None),
            ("10.0.0.1.2", None),
            ("10.0.0.", None),
            ("+10.0.0.1", None),
            ("fd00::9", Some("fd00::9")),
            ("fe80::1%1", Some("fe80::1")),
            ("localhost", None),
        ] {
            let found = NameServer::parse(text).map(|server| server.address.to_string());
            assert_eq!(found.as_deref(), expected, "{text}");
        }
        let socket = |text: &str| NameServer::parse(text).unwrap().socket().map(|socket| socket.to_string());
        // The loopback interface has the number 1 in each network namespace.
        assert_eq!(socket("fe80::1%lo").as_deref(), Some("[fe80::1%1]:53"));
        assert_eq!((socket("fe80::1%7").as_deref(), socket("fe80::1%no-such")), (Some("[fe80::1%7]:53"), None));
    }

    #[test]
    fn lines_count_as_for_glibc() {
        let text = "; old\nnameserver 10.0.0.1 # office\nnameserver\t10.0.0.2\r\nnameserver here\nnameservers 10.0.0.7\n#nameserver 10.0.0.8\n\
            nameserver 10.0.0.3\nnameserver 10.0.0.4\nsearch a.example b.example\ndomain c.example\noptions ndots:2 rotate\noptions timeout:1";
        let found = ResolvConf::parse(text);
        let servers: Vec<_> = found.servers.iter().map(|server| server.address.to_string()).collect();
        assert_eq!(servers, ["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
        assert_eq!((found.search.concat(), found.options.len()), ("c.example".to_owned(), 3));
        assert!(found.rotates());
        let dots = |options: &[&str]| ndots(options.iter().copied());
        assert_eq!((dots(&["ndots:2", "ndots:99"]), dots(&["ndots:x", "ndots"]), dots(&[])), (Some(15), None, None));
    }

    #[test]
    fn any_file_is_read_and_any_text_is_survived() {
        let mut random = numbers(1);
        for _ in 0..500 {
            let (mut text, mut expected) = (String::new(), ResolvConf::default());
            for _ in 0..random(12) {
                let blank = ["\t", " ", "  \t "][random(3) as usize];
                let end = ["", " # x", "\t;", "\r"][random(4) as usize];
                let word = format!("w{}", random(1_000));
                let line = match random(5) {
                    0 => {
                        let address = IpAddr::from(random(u32::MAX).to_be_bytes());
                        expected.servers.push(NameServer { address, zone: None });
                        format!("nameserver{blank}{address}")
                    }
                    1 => {
                        expected.search = vec![word.clone(), "b".to_owned()];
                        format!("search{blank}{word}{blank}b")
                    }
                    2 => {
                        expected.options.push(word.clone());
                        format!("options{blank}{word}")
                    }
                    3 => format!("#{blank}nameserver 10.0.0.1"),
                    _ => "sortlist 10.0.0.0".to_owned(),
                };
                text += &format!("{line}{end}\n");
            }
            expected.servers.truncate(SERVERS_MAX);
            assert_eq!(ResolvConf::parse(&text), expected, "{text}");
            let damaged =
                text.chars().map(|c| ['%', '.', ':', 'x', '\n', 'é'].get(random(60) as usize).copied().unwrap_or(c));
            let found = ResolvConf::parse(&damaged.collect::<String>());
            assert!(found.servers.len() <= SERVERS_MAX);
            assert!(found.servers.iter().filter_map(NameServer::socket).all(|socket| socket.port() == DNS_PORT));
        }
    }
}
