//! A connection that the kernel tracks, as `conntrack -L` prints it.

use std::net::{IpAddr, SocketAddr};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Flow {
    /// The address that the client has asked.
    pub(crate) asked: IpAddr,
    /// Where its packets go.
    pub(crate) target: SocketAddr,
    pub(crate) mark: u32,
}

impl Flow {
    /// None: the line is no connection with ports.
    pub(crate) fn parse(line: &str) -> Option<Self> {
        let values = |key: &'static str| line.split(' ').filter_map(move |word| word.strip_prefix(key));
        // The second value of each is that of the replies.
        let (address, port) = (values("src=").nth(1)?.parse().ok()?, values("sport=").nth(1)?.parse().ok()?);
        Some(Self {
            asked: values("dst=").next()?.parse().ok()?,
            target: SocketAddr::new(address, port),
            mark: values("mark=").next().and_then(|mark| mark.parse().ok()).unwrap_or_default(),
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use std::net::Ipv4Addr;

    use super::*;
    use crate::random::numbers;

    #[test]
    fn any_listed_flow_is_read_and_any_text_is_survived() {
        let mut random = numbers(1);
        for _ in 0..1_000 {
            let [client, asked, task] = [(); 3].map(|()| IpAddr::from(Ipv4Addr::from_bits(random(u32::MAX))));
            let (port, mark) = (u16::try_from(random(65_536)).unwrap(), random(u32::MAX));
            let state = if random(2) == 0 { "[UNREPLIED] " } else { "" };
            let line = format!(
                "udp      17 29 src={client} dst={asked} sport=1 dport=2 {state}src={task} dst={client} sport={port} dport=1 mark={mark} use=1"
            );
            assert_eq!(Flow::parse(&line), Some(Flow { asked, target: SocketAddr::new(task, port), mark }), "{line}");
            let damaged = line.chars().map(|c| [' ', '=', 'é'].into_iter().find(|_| random(60) == 0).unwrap_or(c));
            let _ = Flow::parse(&damaged.collect::<String>());
        }
    }
}
