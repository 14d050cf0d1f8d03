//! `gossipctl backup`: writes the state of this node into a file.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use clap::Args;
use tokio::io::{AsyncRead, AsyncReadExt as _};

use crate::client::Client;
use crate::files::{NewFile, is_special};
use crate::output::{Exit, Failure, Outcome};
use crate::record::Role;

/// Bytes that are written at once, at most.
const CHUNK_BYTES: usize = 64 * 1024;

const EXAMPLES: &str = "\
Examples:
  Back up this node while gossipd runs:
    gossipctl backup /root/gossipd.tar

  Restore it on a machine with the same or a later version, which is in no cluster:
    systemctl stop gossipd
    tar -xf gossipd.tar -C /var/lib/gossipd
    chown -R gossipd: /var/lib/gossipd
    systemctl start gossipd";

/// Arguments of `backup`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct BackupArgs {
    /// File for the backup. It contains private keys: of this node, and on a manager of the cluster's CA. A manager's backup also
    /// has the secrets, logins and large configs of services; if some are missing, FILE stays as it is,
    /// the archive goes to FILE.partial, and the command fails
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

/// Runs `backup`. A file that exists is replaced when the new backup is complete.
pub(crate) async fn run(socket: &Path, BackupArgs { file }: BackupArgs) -> Result<Outcome, Failure> {
    let client = Client::connect(socket).await?;
    let (archive, lacks) = client.backup().await?;
    // A worker has no secrets, so its backup is as complete as it can be.
    let is_partial = lacks.is_some() && !client.member("self").await.is_ok_and(|own| own.role == Some(Role::Worker));
    let path = if is_partial && !is_special(&file) { partial(&file) } else { file.clone() };

    let name = path.display();
    let failed = |error: io::Error| Failure::new(Exit::Failed, format!("no backup in {name}: {error}"));
    let mut new = NewFile::create(&path, 0o600).map_err(failed)?;
    copy(archive, new.file()).await.and_then(|()| new.finish()).map_err(failed)?;

    let mut outcome = Outcome::default();
    let lacks = lacks.map(|lacks| format!("the backup lacks {lacks}"));
    if is_partial {
        let place = if path == file {
            String::new()
        } else {
            format!(
                ". {} is unchanged; the partial backup, with the private keys of this node, is in {name}",
                file.display()
            )
        };
        outcome.failures.extend(lacks.map(|lacks| Failure::new(Exit::Failed, lacks + &place)));
        return Ok(outcome);
    }
    // Text would be a part of an archive on stdout.
    if !is_special(&file) {
        outcome.out = format!("Backup written to {name}. It contains the private keys of this node: keep it secret.\n");
    }
    outcome.warnings.extend(lacks);
    Ok(outcome)
}

/// The name of an incomplete backup, which must not replace a complete one.
fn partial(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(".partial");
    name.into()
}

async fn copy(mut archive: impl AsyncRead + Unpin, out: &mut File) -> io::Result<()> {
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        let length = archive.read(&mut chunk).await?;
        if length == 0 {
            return Ok(());
        }
        out.write_all(chunk.get(..length).unwrap_or_default())?;
    }
}
