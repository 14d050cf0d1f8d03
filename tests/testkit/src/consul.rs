//! A real Consul on a loopback address, and Traefik as a client of its API. Neither looks for updates.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;

use serde_json::Value;

use crate::daemons::{free_port, unique_ip, wait_for};
use crate::http::Response;
use crate::web::Program;

/// The rule of Traefik for all requests, as a tag or a label.
pub const ROUTE_ALL: &str = "traefik.http.routers.web.rule=PathPrefix(`/`)";

/// Starts an agent. Returns the address of its API.
pub fn agent(ip: Ipv4Addr, name: &str, dir: &Path, options: &str) -> (SocketAddr, Program) {
    let fixed = "-hcl disable_update_check=true -dns-port -1 -grpc-port -1 -serf-wan-port -1";
    let line = format!(
        "consul agent {fixed} -node {name} -bind {ip} -client {ip} -data-dir {}/{name} {options}",
        dir.display()
    );
    ((ip, 8500).into(), Program::start(&line))
}

pub fn request(api: SocketAddr, method: &str, path: &str, body: &str) -> Result<Response, String> {
    let (mut text, length) = (String::new(), body.len());
    let request = format!("{method} /v1/{path} HTTP/1.0\r\nHost: {api}\r\nContent-Length: {length}\r\n\r\n{body}");
    let exchange =
        |mut stream: TcpStream| stream.write_all(request.as_bytes()).and_then(|()| stream.read_to_string(&mut text));
    TcpStream::connect(api).and_then(exchange).map_err(|error| error.to_string())?;
    Response::parse(&text).ok_or(text)
}

/// Repeats a write until the agent takes it.
pub fn put(api: SocketAddr, path: &str, body: &Value) {
    wait_for(path, || {
        let answer = request(api, "PUT", path, &body.to_string())?;
        if answer.status == 200 { Ok(()) } else { Err(answer.body) }
    });
}

/// Starts a proxy that follows this API. Returns its address.
pub fn traefik(api: SocketAddr) -> (SocketAddr, Program) {
    let ip = unique_ip();
    let addr = SocketAddr::from((ip, free_port(ip)));
    let provider = format!("--providers.consulcatalog.watch=true --providers.consulcatalog.endpoint.address={api}");
    let fixed = "--global.checknewversion=false --providers.providersthrottleduration=10ms";
    (addr, Program::start(&format!("traefik {fixed} --entrypoints.web.address={addr} {provider}")))
}
