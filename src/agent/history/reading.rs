//! Selects the lines of the history for a query. Lines are passed on as they are stored.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::path::Path;

use gossipd_client::api::HistoryQuery;
use gossipd_core::record::wanted::Wanted;
use serde::Deserialize;

use super::entries::FORMAT;
use super::files::{PARTS, open_part};

/// The fields of an entry that a query needs.
#[derive(Deserialize)]
struct Head<'a> {
    format: u32,
    seq: u64,
    time: &'a str,
    kind: &'a str,
    #[serde(borrow)]
    id: Cow<'a, str>,
    #[serde(default)]
    trouble: bool,
    #[serde(default, borrow)]
    node: Cow<'a, str>,
    #[serde(default)]
    services: Vec<String>,
    #[serde(default)]
    tags: Vec<String>,
}

impl Head<'_> {
    /// Only entries about endpoints have tags. The others concern each tag of their services.
    fn concerns(&self, Wanted { service, tag }: Wanted<'_>) -> bool {
        let has_tag = |tag| self.kind != "endpoint" || self.tags.iter().any(|own| own.eq_ignore_ascii_case(tag));
        self.services.iter().any(|own| own == service) && tag.is_none_or(has_tag)
    }

    /// The id of the node that the object belongs to. `entries` makes it a part of the object's id.
    fn node_id(&self) -> Option<&str> {
        self.id.split('/').nth(usize::from(self.kind == "endpoint")).filter(|_| !self.node.is_empty())
    }
}

fn decoded(text: &[u8]) -> Cow<'_, str> {
    std::str::from_utf8(text).map_or_else(|_| String::from_utf8_lossy(text), Cow::Borrowed)
}

fn parsed(text: &str) -> impl Iterator<Item = (Head<'_>, &str)> {
    let lines = text.lines().filter_map(|line| Some((serde_json::from_str::<Head<'_>>(line).ok()?, line)));
    lines.filter(|(head, _)| head.format == FORMAT)
}

/// The ids and host names of the nodes in the text of [`read`].
pub(crate) fn nodes(text: &[u8]) -> BTreeSet<(String, String)> {
    parsed(&decoded(text)).filter_map(|(head, _)| Some((head.node_id()?.to_owned(), head.node.into_owned()))).collect()
}

/// The text of all files. Of a base, it has only the note, unless the [initial states](HistoryQuery::initial) are wanted. Blocks.
pub(crate) fn read(folder: &Path, with_initial: bool) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    for (part, _) in PARTS {
        let [base, old, new] = open_part(folder, part)?;
        if let Some(mut base) = base.map(BufReader::new) {
            if with_initial { base.read_to_end(&mut text) } else { base.read_until(b'\n', &mut text) }?;
        }
        for mut file in old.into_iter().chain(new) {
            file.read_to_end(&mut text)?;
            text.push(b'\n');
        }
    }
    Ok(text)
}

/// The lines of that text for a query, in their order. Its times have the form of those in entries, and its node is a host name or a whole id.
pub(crate) fn select(text: &[u8], query: &HistoryQuery) -> String {
    let text = decoded(text);
    let mut lines: Vec<_> = parsed(&text).collect();
    if let Some(service) = &query.service {
        let wanted = Wanted::of(service, |_| lines.iter().any(|(head, _)| head.services.contains(service)));
        // A node that has had the service: its return counts, too.
        let named = lines.iter().filter(|(head, _)| head.concerns(wanted));
        let concerned: BTreeSet<_> = named.map(|(head, _)| head.id.clone()).collect();
        lines.retain(|(head, _)| matches!(head.kind, "gap" | "note") || concerned.contains(&head.id));
    }
    lines.retain(|(head, _)| {
        let is_named = |node: &str| head.node == node || head.node_id() == Some(node);
        let is_of_node = matches!(head.kind, "gap" | "note") || query.node.as_deref().is_none_or(is_named);
        is_of_node && (head.kind == "note" || query.until.as_deref().is_none_or(|until| head.time <= until))
    });
    let (mut chosen, mut lasting) = (Vec::new(), BTreeMap::new());
    // All entries about one object are in one part, and so in their order.
    for (head, line) in &lines {
        if query.since.as_deref().is_none_or(|since| head.time >= since) {
            chosen.extend(lasting.remove(&head.id).map(|(line, _)| line));
            chosen.push((head.seq, *line));
        } else if head.trouble || query.initial && head.kind != "note" {
            lasting.insert(&head.id, ((head.seq, *line), head));
        } else {
            lasting.remove(&head.id);
        }
    }
    // A service that was removed has no endpoint for ever.
    let is_lasting = |(_, head): &(_, &Head<'_>)| head.trouble && (head.kind != "service" || query.service.is_some());
    chosen.extend(lasting.into_values().filter(is_lasting).map(|(line, _)| line));
    chosen.sort_by_key(|(seq, _)| *seq);
    // Each part has the note on its begin. Initial states without a number can be between these notes.
    let mut unnumbered = BTreeSet::new();
    chosen.retain(|(seq, line)| *seq > 0 || unnumbered.insert(*line));
    let surplus = query.limit.map_or(0, |limit| chosen.len().saturating_sub(limit));
    chosen.into_iter().skip(surplus).flat_map(|(_, line)| [line, "\n"]).collect()
}
