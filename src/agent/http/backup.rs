//! `GET /v1/backup`: the state directory of this node and the secrets of its services agent, to restore them.

use std::io::Cursor;
use std::time::{Duration, SystemTime};

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderValue, header};
use axum::response::Response;
use gossipd_client::api::{BACKUP_LACKS_HEADER, Problem};
use tokio::fs::File;
use tokio::io::{AsyncRead, AsyncReadExt as _, repeat};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::extract::{App, MayWrite};
use super::routes::{Routes, routes};
use super::stream_body::Source;
use crate::agent::programs::services_data::{self, Part};
use crate::agent::storage::backup::{END_BYTES, around_services_data};
use crate::agent::time::unix_ms;

#[cfg(test)]
use super::openapi;

/// The media type of the archive.
const TAR: &str = "application/x-tar";
/// Bytes that are passed on at once, at most.
const CHUNK_BYTES_MAX: usize = 64 * 1024;
/// Time limit for them to be read: the services agent may hang.
const CHUNK_DEADLINE: Duration = Duration::from_secs(30);

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!("/v1/backup", get(backup)))
}

/// A backup of this node, with its private keys and on managers the CA's and the secrets of services. Only for callers that may
/// write. If it lacks secrets, the header `Gossipd-Backup-Lacks` says which, and what to do.
#[cfg_attr(test, utoipa::path(get, path = "/v1/backup",
    responses((status = 200, description = "A tar archive of the state directory.", body = Vec<u8>, content_type = TAR), openapi::OfBackup)))]
async fn backup(State(daemon): App, _: MayWrite) -> Result<Response, Problem> {
    let membership = daemon.membership();
    let trust = membership.as_ref().map(|membership| &membership.trust);
    // Before the archive is made: a manager that is restored from it has the note, too.
    let former = match trust {
        Some(trust) => trust.note_backup(Some(trust.ca_tags().0)).await,
        None => None,
    };
    // A restored manager that knew no member would not wait for their deletions.
    if let Some(membership) = &membership {
        daemon.store_members(membership).await;
    }
    let archive = daemon.state.read().archive();
    let now_s = unix_ms(SystemTime::now()) / 1_000;
    let made = spawn_blocking(move || archive(now_s)).await;
    let made = made.map_err(Problem::internal).and_then(|made| made.map_err(Problem::internal));
    if let (Err(_), Some(trust)) = (&made, trust) {
        trust.note_backup(former).await;
    }
    let file = made?;
    let mut length = file.metadata().map_err(Problem::internal)?.len();
    let Part { data, lacks } = match &membership {
        Some(membership) => services_data::for_backup(membership).await?,
        None => Part::default(),
    };
    // An incomplete backup does not replace the outdated one.
    if let (Some(_), Some(trust)) = (&lacks, trust) {
        trust.note_backup(former).await;
    }
    let mut archive: Box<dyn AsyncRead + Send + Unpin> = Box::new(File::from(file));
    // The secrets are passed on, and never written to the disk of this daemon.
    if let Some(data) = data {
        let (head, zeros) = around_services_data(data.limit(), now_s).map_err(Problem::internal)?;
        let files = length.saturating_sub(END_BYTES);
        length = [files, head.len() as u64, data.limit(), zeros].into_iter().fold(0, u64::saturating_add);
        archive = Box::new(archive.take(files).chain(Cursor::new(head)).chain(data).chain(repeat(0).take(zeros)));
    }
    let mut answer = Archive(archive).into_answer();
    if let Some(lacks) = lacks {
        let lacks = lacks.replace(|letter: char| !letter.is_ascii_graphic() && letter != ' ', "?");
        answer.headers_mut().insert(BACKUP_LACKS_HEADER, HeaderValue::try_from(lacks).map_err(Problem::internal)?);
    }
    // Without its length, the client would take a part for the whole.
    answer.headers_mut().insert(header::CONTENT_LENGTH, length.into());
    Ok(answer)
}

struct Archive(Box<dyn AsyncRead + Send + Unpin>);

impl Drop for Archive {
    /// The file has no name any more, so closing it frees its blocks on the disk.
    fn drop(&mut self) {
        let archive = std::mem::replace(&mut self.0, Box::new(tokio::io::empty()));
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn_blocking(move || drop(archive));
        }
    }
}

impl Source for Archive {
    const MEDIA_TYPE: &'static str = TAR;

    async fn next(&mut self) -> Option<Bytes> {
        let mut chunk = vec![0; CHUNK_BYTES_MAX];
        let length = timeout(CHUNK_DEADLINE, self.0.read(&mut chunk)).await.ok()?.ok().filter(|length| *length > 0)?;
        chunk.truncate(length);
        Some(chunk.into())
    }
}
