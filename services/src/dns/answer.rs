//! The agent's own answers to queries.

use gossipd_core::dns::{Answer, Code, Data, Query, Record, Transport, kind};

/// The answer with the records of the type that the client has asked for. Clients keep no answer. If the records have too many bytes, the
/// last records are left out, and the client is told to ask over TCP.
pub(crate) fn answer(query: &Query<'_>, code: Code, records: Vec<Data>, is_datagram: bool) -> Vec<u8> {
    let record = |data: Data| {
        let question = query.question().ok().filter(|question| [data.kind(), kind::ANY].contains(&question.kind))?;
        Some(Record { owner: question.name.clone(), ttl_s: 0, data })
    };
    let answers = records.into_iter().filter_map(record).collect();
    let bytes_max = query.answer_bytes_max(if is_datagram { Transport::Bridge } else { Transport::Stream });
    Answer { answers, is_for_containers: true, ..Answer::default() }.write(query, code, true, bytes_max)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::cast_possible_truncation, reason = "tests")]

    use std::net::Ipv4Addr;

    use gossipd_core::dns::{Outcome, outcome};
    use simple_dns::{Packet, PacketFlag};

    use super::*;
    use crate::random::numbers;

    #[test]
    fn any_query_is_read_and_any_bytes_are_survived() {
        let mut random = numbers(1);
        for _ in 0..2_000 {
            let labels: Vec<_> = (0..random(5)).map(|_| "a-9_".repeat(random(8) as usize) + "z").collect();
            let (id, kind, size) = (random(65_536) as u16, random(300) as u16, random(65_536) as u16);
            let has_options = random(2) == 0;
            let mut query = [id, 0x0100, 1, 0, 0, has_options.into()].map(u16::to_be_bytes).concat();
            for label in &labels {
                query.push(label.len() as u8);
                query.extend(label.as_bytes());
            }
            query.extend([&[0][..], &kind.to_be_bytes(), &[0, 1]].concat());
            if has_options {
                // With a cookie of two bytes.
                query.extend([&[0, 0, 41][..], &size.to_be_bytes(), &[0, 0, 0, 0, 0, 2, 1, 2]].concat());
            }
            let parsed = Query::parse(&query).unwrap();
            let question = parsed.question().unwrap();
            assert_eq!((parsed.id, &question.name, question.kind), (id, &labels.join("."), kind));

            let records: Vec<_> = (0..random(99)).map(|n| Data::Address(Ipv4Addr::from_bits(n).into())).collect();
            let written = answer(&parsed, Code::Ok, records.clone(), true);
            let limit = if has_options { size.clamp(512, 4_096) } else { 512 };
            assert!(written.len() <= limit.into() && outcome(&query, &written) == Outcome::Answer);
            if [kind::A, kind::PTR, kind::ANY].contains(&kind) {
                let answer = Packet::parse(&written).unwrap();
                assert!(answer.has_flags(PacketFlag::RECURSION_AVAILABLE | PacketFlag::RECURSION_DESIRED));
                let is_cut = answer.has_flags(PacketFlag::TRUNCATION);
                assert_eq!(answer.answers.len() == records.len(), !is_cut && kind != kind::PTR || records.is_empty());
            }

            let place = random(query.len() as u32) as usize;
            query[place] = random(256) as u8;
            query.truncate(random(query.len() as u32 + 1) as usize);
            if let Some(parsed) = Query::parse(&query) {
                assert!(answer(&parsed, Code::Ok, records, true).len() <= parsed.answer_bytes_max(Transport::Bridge));
            }
            outcome(&query, &query);
        }
    }
}
