//! `gossipctl backup`: writes the state of this node into a file.

use std::fs::File;
use std::io::{self, Read, Write as _};
use std::path::{Path, PathBuf};

use clap::Args;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::client::Client;
use crate::files::{NewFile, is_special};
use crate::output::{Exit, Failure, Outcome};
use crate::record::Role;

/// Bytes that are written at once, at most.
const CHUNK_BYTES: usize = 64 * 1024;
/// The membership is within so many bytes from the start of an archive.
const HEAD_BYTES: u64 = 256 * 1024;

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
    /// the archive goes to FILE.partial, and the command fails. The same happens if FILE is a manager's backup, and this node is no manager
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

/// Runs `backup`. A file that exists is replaced when the new backup is complete.
pub(crate) async fn run(socket: &Path, BackupArgs { file }: BackupArgs) -> Result<Outcome, Failure> {
    let client = Client::connect(socket).await?;
    let (mut archive, lacks) = client.backup().await?;
    let failed = |path: &Path, error| Failure::new(Exit::Failed, format!("no backup in {}: {error}", path.display()));
    let mut head = Vec::new();
    (&mut archive).take(HEAD_BYTES).read_to_end(&mut head).await.map_err(|error| failed(&file, error))?;

    let lacks = lacks.map(|lacks| format!("the backup lacks {lacks}"));
    let refusal =
        if !is_of_manager(head.as_slice()) && has_backup_of_manager(&file).map_err(|error| failed(&file, error))? {
            Some(
                "this node is no manager, and the file is a manager's backup; back up a manager, or name another file"
                    .to_owned(),
            )
        } else if lacks.is_some() && !client.member("self").await.is_ok_and(|own| own.role == Some(Role::Worker)) {
            lacks.clone()
        } else {
            // A worker has no secrets, so its backup is as complete as it can be.
            None
        };
    let path = if refusal.is_some() && !is_special(&file) { partial(&file) } else { file.clone() };

    let name = path.display();
    let mut new = NewFile::create(&path, 0o600).map_err(|error| failed(&path, error))?;
    let whole = AsyncReadExt::chain(head.as_slice(), archive);
    copy(whole, new.file()).await.and_then(|()| new.finish()).map_err(|error| failed(&path, error))?;

    let mut outcome = Outcome::default();
    if let Some(refusal) = refusal {
        let place = if path == file {
            String::new()
        } else {
            format!(
                ". {} is unchanged; the partial backup, with the private keys of this node, is in {name}",
                file.display()
            )
        };
        outcome.failures.push(Failure::new(Exit::Failed, refusal + &place));
        return Ok(outcome);
    }
    // Text would be a part of an archive on stdout.
    if !is_special(&file) {
        outcome.out = format!("Backup written to {name}. It contains the private keys of this node: keep it secret.\n");
    }
    outcome.warnings.extend(lacks);
    Ok(outcome)
}

/// What `cluster.json` in an archive tells about the keys of a manager.
#[derive(Deserialize)]
struct Membership {
    manager: Option<IgnoredAny>,
    /// With autolock, the keys are here.
    sealed: Option<IgnoredAny>,
}

/// Whether an archive contains the keys of a manager.
fn is_of_manager(archive: impl Read) -> bool {
    let mut archive = tar::Archive::new(archive);
    let mut files = archive.entries().into_iter().flatten().map_while(Result::ok);
    let file = files.find(|file| file.path().is_ok_and(|path| path.ends_with("cluster.json")));
    let membership = file.and_then(|file| serde_json::from_reader::<_, Membership>(file).ok());
    membership.is_some_and(|membership| membership.manager.is_some() || membership.sealed.is_some())
}

/// A file that cannot be opened is an error, as it may be such a backup.
fn has_backup_of_manager(file: &Path) -> io::Result<bool> {
    if is_special(file) || !file.try_exists()? {
        return Ok(false);
    }
    File::open(file).map(is_of_manager)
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
