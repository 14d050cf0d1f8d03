//! The command line.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Parser, Subcommand};
use tracing::level_filters::LevelFilter;

use crate::host::logging::LogFormat;
use crate::model::net::{DATA_PATH_PORT, Pool};

const CREATE: &str = "\
To create a service or read its logs, use Docker's client:
  docker -H unix:///run/gossipd-docker.sock service create --name web --replicas 3 nginx
  docker -H unix:///run/gossipd-docker.sock service logs web";

/// Run services on the nodes of a gossipd cluster
#[derive(Parser)]
#[command(name = "gossipctl service", version, after_help = CREATE)]
pub(crate) struct Cli {
    /// Path of the daemon's socket
    #[arg(long, global = true, value_name = "PATH", env = "GOSSIPD_SOCKET", default_value = gossipd::api::DEFAULT_SOCKET)]
    pub(crate) socket: PathBuf,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Make published ports reachable on this node, wherever their tasks run
    Agent(AgentArgs),
    /// List the services
    #[command(visible_alias = "list")]
    Ls,
    /// List the tasks of a service, and why they wait
    Ps {
        /// Service, by name or id
        service: String,
    },
    /// Show a service
    Inspect {
        /// Print what people need, and what happens next, instead of JSON
        #[arg(long)]
        pretty: bool,
        /// Service, by name or id
        service: String,
    },
    /// Change the number of tasks
    Scale {
        /// Services with their numbers of tasks, such as web=5
        #[arg(required = true, value_name = "SERVICE=REPLICAS")]
        services: Vec<String>,
    },
    /// Remove services, and stop their tasks
    Rm {
        /// Services, by name or id
        #[arg(required = true, value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// See which machines have named volumes, move them, choose a copy, or give a volume up
    #[command(subcommand)]
    Volume(VolumeCommand),
    /// Points to 'docker service logs'
    #[command(hide = true, disable_help_flag = true)]
    Logs {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
}

/// The error of `logs`: the command of Docker's client that takes the same arguments.
pub(crate) fn logs_advice(arguments: &[String]) -> String {
    let arguments = if arguments.is_empty() { "SERVICE".to_owned() } else { arguments.join(" ") };
    format!(
        "gossipctl does not show logs; on a manager, run 'docker -H unix:///run/gossipd-docker.sock service logs {arguments}'"
    )
}

#[derive(Subcommand)]
pub(crate) enum VolumeCommand {
    /// List the named volumes of all machines, also of those that are away, and the local folders of single replicas
    #[command(visible_alias = "list")]
    Ls,
    /// Move data to another machine. Its tasks stop meanwhile, and then start there. Deletes nothing
    Move(MoveArgs),
    /// Say which machine has the data of a slot. Undoes 'forget', and deletes nothing
    Use(UseArgs),
    /// Give up volumes of a machine, and print where their tasks start then. Deletes nothing
    Forget {
        /// The machine, by host name or id
        #[arg(long)]
        node: String,
        /// Volumes, by name, or local folders, by path
        #[arg(required = true, value_name = "VOLUME")]
        volumes: Vec<String>,
    },
}

/// Options of `volume move`.
#[derive(clap::Args, Debug, Clone, Default)]
pub(crate) struct MoveArgs {
    /// The node that has the data, by host name or id
    #[arg(long, value_name = "NODE")]
    pub(crate) from: String,
    /// The node that gets the data
    #[arg(long, value_name = "NODE")]
    pub(crate) to: String,
    /// Volumes, by name. The other volumes of their tasks move, too. Default: all in which slots have their data
    #[arg(value_name = "VOLUME")]
    pub(crate) volumes: Vec<String>,
}

/// Options of `volume use`.
#[derive(clap::Args, Debug, Clone, Default)]
pub(crate) struct UseArgs {
    /// The machine, by host name or id
    #[arg(long)]
    pub(crate) node: String,
    /// The slot, such as db.1. Needed if several slots have a volume of that name
    #[arg(long, value_name = "SERVICE.N")]
    pub(crate) slot: Option<String>,
    /// Stop the slot's task if it runs on another copy
    #[arg(long)]
    pub(crate) stop: bool,
    /// Volumes, by name
    #[arg(required = true, value_name = "VOLUME")]
    pub(crate) volumes: Vec<String>,
}

/// Options of `agent`.
#[expect(clippy::struct_excessive_bools, reason = "flags")]
#[derive(clap::Args, Debug, Clone)]
pub(crate) struct AgentArgs {
    /// Addresses for the overlay subnets, one /24 for each node. All nodes need the same
    #[arg(long, value_name = "SUBNET", default_value_t = Pool::TASKS)]
    pub(crate) default_addr_pool: Pool,
    /// Addresses for services that containers reach by name. Another network of yours may not have them
    #[arg(long, value_name = "SUBNET", default_value_t = Pool::VIRTUAL)]
    pub(crate) vip_pool: Pool,
    /// VXLAN network identifier (VNI). All nodes need the same
    #[arg(long, value_name = "NUMBER", default_value_t = 4210)]
    pub(crate) vxlan_id: u32,
    /// UDP port of the tunnels. All nodes need the same
    #[arg(long, value_name = "PORT", default_value_t = DATA_PATH_PORT)]
    pub(crate) data_path_port: u16,
    /// Demand encryption: the tunnel itself is WireGuard, and no pair of nodes is ever plain. All nodes need the same
    #[arg(long)]
    pub(crate) encrypted: bool,
    /// Do not encrypt the tunnels of this node, unless an overlay network demands it. For networks that are private already
    #[arg(long, conflicts_with = "encrypted")]
    pub(crate) plain_tunnels: bool,
    /// Run the services of the cluster as containers of this Docker Engine
    #[arg(long, value_name = "SOCKET", num_args = 0..=1, default_missing_value = "/var/run/docker.sock")]
    pub(crate) docker: Option<PathBuf>,
    /// Create this socket for the stock Docker client, which then manages the cluster's services. Implies --docker
    #[arg(long, value_name = "SOCKET")]
    pub(crate) docker_api: Option<PathBuf>,
    /// Group of that socket: its members can use it [default: gossipd-docker, if it exists]
    #[arg(long, value_name = "GROUP", requires = "docker_api")]
    pub(crate) docker_api_group: Option<String>,
    /// Create another socket that only lists nodes, services and tasks, for Prometheus and proxies
    #[arg(long, value_name = "SOCKET", requires = "docker_api")]
    pub(crate) docker_api_readonly: Option<PathBuf>,
    /// Where the data of secrets and large configs is stored, and which machines have volumes
    #[arg(long, value_name = "PATH", env = "GOSSIPD_SERVICES_STATE_DIR", default_value = "/var/lib/gossipd-services")]
    pub(crate) state_dir: PathBuf,
    /// How much the agent logs: off, error, warn, info, debug or trace
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    pub(crate) log_level: LevelFilter,
    /// Format of the log
    #[arg(long, value_name = "FORMAT", default_value = "text")]
    pub(crate) log_format: LogFormat,
    /// Serve Prometheus metrics on this address, such as 10.130.0.1:9947. There is no authentication
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) metrics_listen: Option<SocketAddr>,
    /// Keep containers apart until the agent runs, and exit. For a boot, before Docker starts
    #[arg(long, conflicts_with = "cleanup")]
    pub(crate) close_networks: bool,
    /// Remove everything that the agent has set up on this machine, and exit
    #[arg(long)]
    pub(crate) cleanup: bool,
}
