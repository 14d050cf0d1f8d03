//! `gossip-sim export`: writes a running cluster as a scenario file.
//!
//! `answers` gets what a daemon says, from its socket or from saved JSON. `text` makes the file of it.

mod answers;
mod text;

use std::io::Write;
use std::path::PathBuf;

use anyhow::{Context as _, anyhow};
use clap::Args;
use gossip_sim::scenario::Scenario;
use gossipd::api::DEFAULT_SOCKET;

use self::answers::Answers;
use super::note;

#[derive(Args)]
pub(crate) struct Flags {
    /// The new file, such as `cluster.toml` [default: standard output]
    file: Option<PathBuf>,
    /// The socket of a daemon; read access is enough [default: $GOSSIPD_SOCKET, or /run/gossipd/gossipd.sock]
    #[arg(long, value_name = "PATH")]
    socket: Option<PathBuf>,
    /// Read saved JSON instead: the output of `gossipctl members --format json` and `gossipctl endpoint ls --format json`, or responses
    /// of the API. A file may contain several of them; repeat the option for several files
    #[arg(long, value_name = "JSON", conflicts_with = "socket")]
    from: Vec<PathBuf>,
}

pub(crate) fn export(flags: &Flags, out: &mut impl Write) -> anyhow::Result<u8> {
    let answers = if flags.from.is_empty() {
        let of_environment = std::env::var_os("GOSSIPD_SOCKET").filter(|path| !path.is_empty()).map(PathBuf::from);
        Answers::ask(&flags.socket.clone().or(of_environment).unwrap_or_else(|| DEFAULT_SOCKET.into()))?
    } else {
        Answers::read(&flags.from)?
    };
    let file = text::File::of(&answers)?;
    let plan = Scenario::of_user("the export", &file.text).and_then(|scenario| scenario.plan("", 1));
    plan.map_err(|error| anyhow!("the simulator cannot run this cluster: {error}"))?;
    for warning in &file.warnings {
        note(&format!("gossip-sim: {warning}"));
    }

    let Some(path) = &flags.file else {
        write!(out, "{}", file.text)?;
        return Ok(0);
    };
    let shown = path.display();
    let mut created = std::fs::File::create_new(path).with_context(|| format!("cannot create {shown}"))?;
    created.write_all(file.text.as_bytes()).with_context(|| format!("cannot write {shown}"))?;
    writeln!(out, "{shown} written. Check its lines with \"Assumed\", then run: gossip-sim what-if {shown}")?;
    Ok(0)
}
