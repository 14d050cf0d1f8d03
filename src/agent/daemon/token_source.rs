//! The token in the configuration of a node that joins without an operator.

use std::path::{Path, PathBuf};

use gossipd_client::api::Problem;
use gossipd_core::record::decode_text;
use nix::sys::statfs::{TMPFS_MAGIC, statfs};

use super::parse_token;
use crate::agent::blocking::off_thread;
use crate::agent::config::{TokenSource, read_limited};
use crate::agent::security::founder::FounderToken;
use crate::agent::security::join_token::Token;

/// The token to join with, and the founder's token that it is part of.
pub(in crate::agent) async fn read_token(source: &TokenSource) -> Result<(Token, Option<FounderToken>), Problem> {
    let source = source.clone();
    off_thread(move || read(&source)).await
}

fn read(source: &TokenSource) -> Result<(Token, Option<FounderToken>), Problem> {
    let text = match source {
        TokenSource::Variable(text) => text.0.clone(),
        TokenSource::File(path) => {
            let text = read_limited(path).map_err(|error| error.to_string()).and_then(|bytes| decode_text(&bytes));
            text.map_err(|error| Problem::internal(format!("cannot read join.token_file {}: {error}", path.display())))?
        }
    };
    Ok((parse_token(text.trim())?, text.parse().ok()))
}

/// The token file, if it outlasts a boot and has the key of a trusted CA. Reads the disk.
pub(in crate::agent) fn ca_key_on_disk(source: &TokenSource, trusted: &[Vec<u8>]) -> Option<PathBuf> {
    let TokenSource::File(path) = source else { return None };
    let is_in_memory = |path: &Path| statfs(path).is_ok_and(|found| found.filesystem_type() == TMPFS_MAGIC);
    if !path.is_file() || is_in_memory(path) {
        return None;
    }
    let founder = read(source).ok()?.1?;
    trusted.iter().any(|ca| ca == founder.ca()).then(|| path.clone())
}
