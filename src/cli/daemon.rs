//! Command line of `gossipd`: arguments, `--help` texts and exit codes.

use std::io::{Write as _, stderr, stdin, stdout};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use gossipd_client::api::shorten;
use gossipd_core::telemetry::journal;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::dev::{self, DevArgs};
use super::generate::GenerateArgs;
use super::variables::without_empty_variables;
use crate::agent::config::{Overrides, Secret};
use crate::agent::{self, RunError, Validation};

const INVALID_CONFIGURATION: u8 = 78;

const EXIT_CODES: &str = "\
Exit codes:
   0  stopped by SIGTERM or SIGINT
   2  wrong usage, nothing was started
  65  the state directory has damaged data
  69  an address, the socket or the state directory is in use
  70  internal error
  73  the state directory or the socket cannot be created or written, or belongs to another user
  78  the configuration is invalid

Signals:
  SIGTERM, SIGINT  stop, or leave the cluster first (see --on-terminate)
  SIGPWR           announce that this machine is shutting down: all nodes stop using its endpoints
  SIGHUP           reload the log filter and the services directory";

/// Daemon for cluster membership and service discovery
#[derive(Debug, Parser)]
#[command(name = "gossipd", version, after_help = EXIT_CODES, subcommand_required = true, arg_required_else_help = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the daemon
    ///
    /// If the node is not in a cluster, the daemon joins through its seeds, or waits for `gossipctl init` or
    /// `gossipctl join`. A member rejoins its cluster automatically.
    #[command(after_help = EXIT_CODES)]
    Run(Box<RunArgs>),
    /// Check the configuration and the services directory
    ///
    /// Takes the options and variables of `gossipd run`, and starts nothing. What would stop a start on this machine is a
    /// warning, such as an unknown group or a port that another program uses. Exits with status 78 on an error, and with 0 if there are
    /// only warnings.
    Validate(Box<ValidateArgs>),
    /// Run a test cluster on loopback addresses
    ///
    /// Starts N daemons on 127.0.0.1 to 127.0.0.N, which join by token. All data is in a temporary directory. Ctrl-C
    /// stops the daemons and removes the directory.
    Dev(DevArgs),
    /// Write manual pages and completions
    #[command(hide = true)]
    Generate(GenerateArgs),
}

#[derive(Debug, Args)]
struct ValidateArgs {
    /// Exit with status 78 on a warning, too
    #[arg(long)]
    strict: bool,
    #[command(flatten)]
    run: RunArgs,
}

#[derive(Debug, Args)]
struct RunArgs {
    /// Configuration file (TOML) [default: /etc/gossipd/gossipd.toml, if it exists]
    #[arg(long, value_name = "FILE", env = "GOSSIPD_CONFIG")]
    config: Option<PathBuf>,
    /// Directory for node id, keys and membership [default: /var/lib/gossipd]
    #[arg(long, value_name = "DIR", env = "GOSSIPD_STATE_DIR")]
    state_dir: Option<PathBuf>,
    /// Path of the API socket [default: /run/gossipd/gossipd.sock]
    #[arg(long, value_name = "PATH", env = "GOSSIPD_SOCKET")]
    socket: Option<PathBuf>,
    /// Name of this node in the cluster [default: the machine's host name]
    #[arg(long, value_name = "NAME", env = "GOSSIPD_HOSTNAME")]
    hostname: Option<String>,
    /// Listen address for gossip, UDP and TCP [default: the advertised address]
    #[arg(long, value_name = "ADDR|IFACE[:PORT]", env = "GOSSIPD_LISTEN_ADDR")]
    listen_addr: Option<String>,
    /// Advertised address: the other nodes use it to reach this node [default: the listen address. Without one, 'join'
    /// uses the local address of the connection to the manager, and 'init' the machine's only address]
    #[arg(long, value_name = "ADDR|IFACE[:PORT]", env = "GOSSIPD_ADVERTISE_ADDR")]
    advertise_addr: Option<String>,
    /// Address or interface for data-path traffic [default: the advertised address]
    #[arg(long, value_name = "ADDR|IFACE", env = "GOSSIPD_DATA_PATH_ADDR")]
    data_path_addr: Option<String>,
    /// Port for addresses without one; 0: chosen by the system [default: 7946]
    #[arg(long, value_name = "PORT", env = "GOSSIPD_PORT")]
    port: Option<u16>,
    /// Set of protocol constants: patient, lan, wan or local [default: patient]
    #[arg(long, value_name = "NAME", env = "GOSSIPD_PROFILE")]
    profile: Option<String>,
    /// On SIGTERM, stop (the daemon will be restarted) or leave (leave the cluster first) [default: stop]
    #[arg(long, value_name = "stop|leave", env = "GOSSIPD_ON_TERMINATE")]
    on_terminate: Option<String>,
    /// How long other nodes wait for a restart before they report this node as failed; 0s: stop without an announcement
    /// [default: 10s]
    #[arg(long, value_name = "DURATION", env = "GOSSIPD_RESTART_GRACE")]
    restart_grace: Option<String>,
    /// Forget nodes that are down after this time, in a group whose machines come and go [default: off]
    #[arg(long, value_name = "DURATION", env = "GOSSIPD_FORGET_AFTER")]
    forget_after: Option<String>,
    /// Members to join through, separated by commas or white space: HOST, HOST:PORT or file:PATH. Needs --token-file, or the token in the
    /// variable GOSSIPD_JOIN_TOKEN
    #[arg(long, value_name = "SEED", env = "GOSSIPD_SEEDS")]
    seed: Vec<String>,
    /// File with a join token or a founder's token
    #[arg(long, value_name = "FILE", env = "GOSSIPD_JOIN_TOKEN_FILE")]
    token_file: Option<PathBuf>,
    /// Daemon labels, separated by commas or line ends, in addition to those of the configuration file
    #[arg(long, value_name = "KEY=VALUE", env = "GOSSIPD_LABELS")]
    label: Vec<String>,
    /// Address of the DNS server for programs on this machine, such as 127.0.0.1:8600 [default: none]
    #[arg(long, value_name = "ADDR:PORT", env = "GOSSIPD_DNS_LISTEN")]
    dns_listen: Option<String>,
    /// Log filter: LEVEL or MODULE=LEVEL, comma-separated, such as gossipd=debug,warn [default: info]
    #[arg(long, value_name = "FILTER", env = "GOSSIPD_LOG")]
    log: Option<String>,
    /// Log format: text or json [default: text]
    #[arg(long, value_name = "FORMAT", env = "GOSSIPD_LOG_FORMAT")]
    log_format: Option<String>,
    /// Stop when stdin is closed, so that the daemon does not outlive the program that started it
    #[arg(long, hide = true)]
    stop_at_end_of_stdin: bool,
}

/// Runs `gossipd` with the arguments of this process.
pub fn gossipd() -> ExitCode {
    let matches = without_empty_variables(Cli::command()).get_matches();
    match Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()).command {
        Command::Run(args) => run(*args),
        Command::Validate(args) => validate(*args),
        Command::Dev(args) => dev::dev(&args),
        Command::Generate(args) => generate(&args),
    }
}

fn generate(args: &GenerateArgs) -> ExitCode {
    match args.write(Cli::command()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => failed(&RunError::Internal(format!("cannot write manual pages and completions: {error}"))),
    }
}

fn run(args: RunArgs) -> ExitCode {
    if args.stop_at_end_of_stdin {
        std::thread::spawn(|| {
            // Only the end of stdin matters, not its data.
            let _ = std::io::copy(&mut stdin().lock(), &mut std::io::sink());
            let _ = kill(Pid::this(), Signal::SIGTERM);
        });
    }
    match agent::run(&overrides(args)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => failed(&error),
    }
}

fn validate(ValidateArgs { strict, run }: ValidateArgs) -> ExitCode {
    let Validation { errors, warnings } = agent::validate(&overrides(run));
    // The exit code tells the result, also if the output is closed.
    for (label, messages) in [("Warning", &warnings), ("Error", &errors)] {
        for message in messages {
            let _ = writeln!(stderr(), "{label}: {}", shorten(message.clone()));
        }
    }
    if !errors.is_empty() || strict && !warnings.is_empty() {
        return ExitCode::from(INVALID_CONFIGURATION);
    }
    let _ = writeln!(stdout(), "The configuration is valid.");
    ExitCode::SUCCESS
}

fn overrides(args: RunArgs) -> Overrides {
    let RunArgs {
        config,
        state_dir,
        socket,
        hostname,
        listen_addr,
        advertise_addr,
        data_path_addr,
        port,
        profile,
        on_terminate,
        restart_grace,
        dns_listen,
        log,
        log_format,
        forget_after,
        seed,
        token_file,
        label,
        stop_at_end_of_stdin: _,
    } = args;
    Overrides {
        config,
        state_dir,
        socket,
        hostname,
        listen_addr,
        advertise_addr,
        data_path_addr,
        port,
        profile,
        on_terminate,
        restart_grace,
        dns_listen,
        log_filter: log,
        log_format,
        forget_after,
        seeds: seed,
        token_file,
        // No flag: all users see the arguments of a process.
        token: std::env::var("GOSSIPD_JOIN_TOKEN").ok().filter(|token| !token.is_empty()).map(Secret),
        labels: label,
    }
}

fn failed(error: &RunError) -> ExitCode {
    // A failed write to stderr cannot be reported.
    let _ = journal::write("ERROR", &format!("Error: {}\n", shorten(error.to_string())));
    ExitCode::from(error.exit_code())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_consistent() {
        Cli::command().debug_assert();
    }
}
