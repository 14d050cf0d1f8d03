//! What the database's client has noticed, from the lines of `client.py`.

/// The ways on which the client writes.
pub(super) const WAYS: [&str; 2] = ["dns", "haproxy"];
const FAILED: &str = "failed";

/// The client's lines: a Unix time, a kind and a value.
pub(super) struct Log(Vec<(f64, String, String)>);

impl Log {
    pub(super) fn since(text: &str, start: f64) -> Self {
        let parse = |line: &str| match line.split(' ').collect::<Vec<_>>()[..] {
            [time, kind, value] => (time.parse().unwrap(), kind.to_owned(), value.to_owned()),
            _ => panic!("the client has failed: {line}"),
        };
        Self(text.lines().map(parse).filter(|(time, ..)| *time >= start).collect())
    }

    fn of(&self, wanted: &str) -> impl Iterator<Item = (f64, &str)> {
        self.0.iter().filter(move |(_, kind, _)| kind == wanted).map(|(time, _, value)| (*time, value.as_str()))
    }

    /// The rows that the database has confirmed, each with its time.
    pub(super) fn confirmed(&self, way: &str) -> impl Iterator<Item = (f64, &str)> {
        self.of(way).filter(|(_, row)| *row != FAILED)
    }

    pub(super) fn failed(&self, way: &str) -> usize {
        self.of(way).filter(|(_, row)| *row == FAILED).count()
    }

    /// The longest time without a confirmed write, in seconds.
    pub(super) fn longest_gap(&self, way: &str, start: f64) -> f64 {
        let times: Vec<_> = [start].into_iter().chain(self.confirmed(way).map(|(time, _)| time)).collect();
        times.windows(2).map(|pair| pair[1] - pair[0]).fold(0.0, f64::max)
    }

    /// The fewest members of etcd that have listened at one time.
    pub(super) fn fewest_members(&self) -> usize {
        self.of("etcd").map(|(_, count)| count.parse().unwrap()).min().unwrap()
    }

    /// When DNS has first answered with this address alone, after that time.
    pub(super) fn named(&self, address: &str, after: f64) -> Option<f64> {
        self.of("primary").find(|(time, answer)| *time >= after && *answer == address).map(|(time, _)| time)
    }
}

#[test]
fn log_gives_the_failures_and_the_gap_of_each_way() {
    let text = "1 dns dns-0\n3 dns dns-1\n4 dns failed\n4 haproxy haproxy-0\n5 etcd 3\n6 etcd 1\n7 primary a,b\n8 primary b\n9 dns dns-3";
    let log = Log::since(text, 2.0);
    assert_eq!(WAYS.map(|way| (log.confirmed(way).count(), log.failed(way))), [(2, 1), (1, 0)]);
    assert_eq!(WAYS.map(|way| log.longest_gap(way, 2.0)), [6.0, 2.0]);
    assert_eq!((log.fewest_members(), log.named("b", 2.0), log.named("b", 8.5)), (1, Some(8.0), None));
}
