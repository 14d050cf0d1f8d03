//! `gossipctl prepare`: makes the tokens of a cluster that has no machine yet.

use std::fs::{self, DirBuilder};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use clap::Args;

use super::join_token::FOUNDER_SECRET;
use crate::files::NewFile;
use crate::options::duration;
use crate::output::{Exit, Failure, Outcome};

/// Arguments of `prepare`.
#[derive(Debug, Args)]
pub(crate) struct PrepareArgs {
    /// Validity period of node certificates [default: 2160h]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    cert_expiry: Option<String>,
    /// Folder for the files founder-token and worker-token
    folder: PathBuf,
}

/// Runs `prepare`.
pub(crate) fn run(args: &PrepareArgs) -> Result<Outcome, Failure> {
    let [founder, worker] = ["founder-token", "worker-token"].map(|name| args.folder.join(name));
    if let Some(taken) = [&founder, &worker].into_iter().find(|path| path.symlink_metadata().is_ok()) {
        let message = format!("{} exists, and may belong to a running cluster: name another folder", taken.display());
        return Err(Failure::new(Exit::Failed, message));
    }
    let [of_founder, of_worker] =
        gossipd::agent::prepare(args.cert_expiry.as_deref()).map_err(|error| Failure::new(Exit::Failed, error))?;
    let folder = DirBuilder::new().recursive(true).mode(0o700).create(&args.folder);
    folder.and_then(|()| write(&founder, &of_founder)).and_then(|()| write(&worker, &of_worker)).map_err(|error| {
        let _ = fs::remove_file(&founder);
        Failure::new(Exit::Failed, format!("cannot write the tokens into {}: {error}", args.folder.display()))
    })?;
    let (founder, worker) = (founder.display(), worker.display());
    Ok(Outcome::data(format!("Token for managers: {founder}\nToken for workers:  {worker}\n\n{FOUNDER_SECRET}\n")))
}

fn write(path: &Path, token: &str) -> io::Result<()> {
    let mut new = NewFile::create(path, 0o600)?;
    writeln!(new.file(), "{token}")?;
    new.finish()
}
