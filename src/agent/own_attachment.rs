//! The field `complete` in the attachments of this node: whether the tables of the network have come.
//!
//! The released type `Attachment` gets no field, so the field is added to the JSON text. All other fields keep their order.
//! `http::schema_rules` describes the field.

use gossipd_client::api::Attachment;
use serde::Serialize;

/// An attachment with the field.
#[derive(Serialize)]
struct Marked<'a> {
    #[serde(flatten)]
    attachment: &'a Attachment,
    complete: bool,
}

/// `whole` as a line of JSON, with the field in each of these attachments. They come in the order in which `whole` has them.
///
/// # Errors
/// `whole` has no form as JSON.
pub(super) fn marked<'a>(
    whole: &impl Serialize,
    marks: impl IntoIterator<Item = (&'a Attachment, bool)>,
) -> serde_json::Result<String> {
    let text = serde_json::to_string(whole)?;
    let mut line = String::new();
    let mut rest = text.as_str();
    for (attachment, complete) in marks {
        // No string can contain that text, as its quotes are not escaped.
        if let Some((before, after)) = rest.split_once(&serde_json::to_string(attachment)?) {
            line.push_str(before);
            line.push_str(&serde_json::to_string(&Marked { attachment, complete })?);
            rest = after;
        }
    }
    Ok(line + rest + "\n")
}

#[cfg(test)]
mod tests {
    use gossipd_core::record::NodeId;
    use gossipd_core::record::network::NetworkId;

    use super::*;

    #[test]
    fn equal_attachments_get_their_marks_in_order() {
        let own = Attachment {
            network: NetworkId::from_bytes([1; 16]),
            name: "web".to_owned(),
            node: NodeId::from_bytes([2; 16]),
            data_path_addr: [10, 0, 0, 1].into(),
            mac: None,
            owner_down_since: None,
        };
        let line = marked(&[&own, &own, &own], [(&own, false), (&own, true)]).unwrap();
        let rows: Vec<serde_json::Value> = serde_json::from_str(&line).unwrap();
        assert_eq!(Vec::from_iter(rows.iter().map(|row| row["complete"].as_bool())), [Some(false), Some(true), None]);
    }
}
