//! `gossipctl endpoint set`: writes endpoints of this node, with all details.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use clap::Args;

use crate::api::{EndpointSpec, EndpointsRequest, EndpointsResponse, Port, Service};
use crate::client::Client;
use crate::names::unconfirmed;
use crate::options::{TrafficArgs, WaitArgs, address, key_value, published_port, read_file};
use crate::output::{Exit, Failure, Outcome};
use crate::record::mistyped_in_line;
use crate::record::network::{EndpointId, EndpointState};

/// Largest file for `endpoint set --file`, in bytes. The daemon has the same limit.
const FILE_BYTES_MAX: u64 = 32 * 1024 * 1024;

const EXAMPLES: &str = "\
Examples:
  gossipctl endpoint set --network web --service shop --vip 10.0.9.2 --task shop.1 --address 10.0.9.5/24 --publish 8080:80
  gossipctl endpoint set --network web --file endpoints.json

A second 'set' for the same task updates its endpoint. The file has a JSON array of endpoints, in the format
of POST /v1/networks/NETWORK/endpoints. They are written atomically.";

/// Arguments of `endpoint set`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct SetArgs {
    /// Network, by name or id
    #[arg(long)]
    network: String,
    /// File with the endpoints; - for stdin
    #[arg(long, value_name = "FILE", conflicts_with = "EndpointArgs")]
    file: Option<PathBuf>,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    waiting: WaitArgs,
}

/// Arguments of `endpoint set` for one endpoint.
#[derive(Debug, Args)]
struct EndpointArgs {
    /// Name of the service
    #[arg(long)]
    service: Option<String>,
    /// Id of the service [default: its name]
    #[arg(long, value_name = "ID", requires = "service")]
    service_id: Option<String>,
    /// Virtual address of the service; one IPv4 and one IPv6 address are possible
    #[arg(long, value_name = "IP", requires = "service")]
    vip: Vec<IpAddr>,
    /// Name of the task
    #[arg(long)]
    task: Option<String>,
    /// Id of the endpoint [default: derived from the task]
    #[arg(long)]
    id: Option<EndpointId>,
    /// Address of the endpoint, with prefix length; can be repeated
    #[arg(long, value_name = "IP/PREFIX", required_unless_present = "file", value_parser = address)]
    address: Vec<String>,
    /// Hardware address of the endpoint
    #[arg(long)]
    mac: Option<String>,
    /// Publish a port (format: PUBLISHED:TARGET[/PROTOCOL][,mode=host]); can be repeated
    #[arg(long, short, value_name = "PORT", value_parser = published_port)]
    publish: Vec<Port>,
    /// Network alias of the service; can be repeated
    #[arg(long, value_name = "NAME")]
    alias: Vec<String>,
    /// Network alias of this endpoint only; can be repeated
    #[arg(long, value_name = "NAME")]
    task_alias: Vec<String>,
    /// Label of the endpoint; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    label: Vec<(String, String)>,
    #[command(flatten)]
    traffic: Box<TrafficArgs>,
    /// Whether the endpoint takes traffic
    #[arg(long, value_name = "STATE", default_value_t)]
    state: EndpointState,
}

/// Runs `endpoint set`.
pub(crate) async fn run(socket: &Path, args: SetArgs) -> Result<Outcome, Failure> {
    let SetArgs { network, file, endpoint, waiting: WaitArgs { wait } } = args;
    let set = match file {
        Some(path) => read(&path)?,
        None => vec![spec(endpoint)?],
    };
    let client = Client::connect(socket).await?;
    let request = EndpointsRequest { set, ..EndpointsRequest::default() };
    let EndpointsResponse { endpoints, seen } = client.set_endpoints(&network, &request, wait).await?;
    let mut outcome = Outcome::data(endpoints.iter().map(|endpoint| format!("{}\n", endpoint.id)).collect::<String>());
    outcome.failures.extend(unconfirmed(&client, &network, &seen.unconfirmed).await);
    Ok(outcome)
}

fn spec(args: EndpointArgs) -> Result<EndpointSpec, Failure> {
    let EndpointArgs {
        service,
        service_id,
        vip,
        task,
        id,
        address,
        mac,
        publish,
        alias,
        task_alias,
        label,
        traffic,
        state,
    } = args;
    let labels = label.into_iter().chain(traffic.settings().labels()).collect();
    let (mut vip_v4, mut vip_v6) = (None, None);
    for vip in vip {
        let before = match vip {
            IpAddr::V4(vip) => vip_v4.replace(vip).map(IpAddr::V4),
            IpAddr::V6(vip) => vip_v6.replace(vip).map(IpAddr::V6),
        };
        if let Some(before) = before {
            let message = format!("--vip {before} and --vip {vip}: a service can have one IPv4 and one IPv6 address");
            return Err(Failure::new(Exit::Usage, message));
        }
    }
    Ok(EndpointSpec {
        id,
        service: service.map(|name| Service { id: service_id, name, vip_v4, vip_v6 }),
        task,
        state,
        addresses: address,
        mac,
        ports: publish,
        aliases: alias,
        task_aliases: task_alias,
        labels,
    })
}

fn read(path: &Path) -> Result<Vec<EndpointSpec>, Failure> {
    let shown = path.display();
    let text = read_file(path, "endpoints", FILE_BYTES_MAX)?;
    serde_json::from_str(&text).map_err(|error| {
        let hint = mistyped_in_line(&text, error.line());
        Failure::new(Exit::Usage, format!("{shown}: expected a JSON array of endpoints: {error}{hint}"))
    })
}
