//! What the runner, the room `writes` and all reporters need of gossipd. [`Client`] is the real one.

use std::fs::{File, TryLockError};
use std::path::Path;
use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use gossipd::api::{
    CallRequest, EndpointsRequest, LeaseRequest, ProgramReport, RegisterRequest, RegistersRequest, SelfInfo,
};
use gossipd::client::{Client, ClientError};
use gossipd::record::NodeId;
use gossipd_core::reserved::{AgentRequest, WORKER};
use tokio::io::AsyncReadExt as _;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::locks::{Held, Locks, Scope};
use crate::host::Pending;
use crate::model::protocol::{NETWORK, line};

/// Locked by the program that writes documents.
const LOCK: &str = "/run/gossipd-services.lock";
/// The writers of this program queue here, so only another program has to be polled for.
static WRITERS: LazyLock<Locks> = LazyLock::new(Locks::default);
/// [`LOCK`], as long as a writer of this program holds it.
static LOCKED: Mutex<Weak<Option<File>>> = Mutex::const_new(Weak::new());
const BUSY: &str = "this machine is still busy with earlier changes: try again";
const LOCK_INTERVAL: Duration = Duration::from_millis(20);
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
const SETTINGS_TIMEOUT: Duration = Duration::from_millis(500);
/// Longest answer of an agent.
const ANSWER_BYTES_MAX: u64 = 128 * 1024;

pub(crate) type Answer<'a, T> = Pending<'a, Result<T, ClientError>>;

/// The methods are those of [`Client`].
pub(crate) trait Daemon: std::fmt::Debug + Send + Sync {
    fn socket(&self) -> &Path;

    fn self_info(&self) -> Answer<'_, SelfInfo>;

    /// Whether this node is a manager that waits for its unlock key.
    fn is_locked(&self) -> Pending<'_, bool>;

    /// The answer of a node's agent to a request.
    fn call(&self, node: NodeId, request: AgentRequest) -> Pending<'_, Result<String>>;

    /// Changes endpoints of this node in the network of the agents. `wait`: for the agents of the other nodes. Returns the nodes that have
    /// not confirmed the change in that time.
    fn write_endpoints(&self, request: EndpointsRequest, wait: Option<Duration>) -> Answer<'_, Vec<NodeId>>;

    /// Keeps endpoints until the future is dropped. Returns when gossipd has ended.
    fn hold(&self, request: LeaseRequest) -> Answer<'_, ()>;

    fn report<'a>(&'a self, name: &'a str, report: ProgramReport) -> Answer<'a, ()>;

    /// The version of a register; 0: it has no value.
    fn register_version<'a>(&'a self, name: &'a str) -> Answer<'a, u64>;

    /// Returns the version of the register.
    fn write_register<'a>(&'a self, name: &'a str, request: RegisterRequest) -> Answer<'a, u64>;

    /// Writes all registers or none.
    fn write_registers(&self, request: RegistersRequest) -> Answer<'_, ()>;

    /// Waits until no other program of this machine writes documents: two would fill the same pieces. Within this program, it waits only
    /// for writes that may conflict. The lock ends with the value.
    fn lock_documents<'a>(&'a self, scope: Scope<'a>) -> Pending<'a, Result<Held>>;
}

impl Daemon for Client {
    fn socket(&self) -> &Path {
        self.path()
    }

    fn self_info(&self) -> Answer<'_, SelfInfo> {
        Box::pin(Self::self_info(self))
    }

    fn is_locked(&self) -> Pending<'_, bool> {
        Box::pin(async {
            timeout(SETTINGS_TIMEOUT, self.settings())
                .await
                .is_ok_and(|settings| settings.is_ok_and(|settings| settings.locked))
        })
    }

    fn call(&self, node: NodeId, request: AgentRequest) -> Pending<'_, Result<String>> {
        Box::pin(async move {
            let (call, mut answer) =
                (CallRequest { task: WORKER.to_owned(), request: line(&request) + "\n" }, String::new());
            Self::call(self, &node.to_string(), &call)
                .await?
                .take(ANSWER_BYTES_MAX)
                .read_to_string(&mut answer)
                .await?;
            Ok(answer)
        })
    }

    fn write_endpoints(&self, request: EndpointsRequest, wait: Option<Duration>) -> Answer<'_, Vec<NodeId>> {
        Box::pin(async move { Ok(self.set_endpoints(NETWORK, &request, wait).await?.seen.unconfirmed) })
    }

    fn hold(&self, request: LeaseRequest) -> Answer<'_, ()> {
        Box::pin(async move {
            let _ = self.lease(&request).await?.lost().await;
            Ok(())
        })
    }

    fn report<'a>(&'a self, name: &'a str, report: ProgramReport) -> Answer<'a, ()> {
        Box::pin(async move { self.report_problem(name, &report).await.map(drop) })
    }

    fn register_version<'a>(&'a self, name: &'a str) -> Answer<'a, u64> {
        Box::pin(async move {
            match self.register(name).await {
                Err(ClientError::Problem(problem)) if problem.status == 404 => Ok(0),
                found => found.map(|entry| entry.version),
            }
        })
    }

    fn write_register<'a>(&'a self, name: &'a str, request: RegisterRequest) -> Answer<'a, u64> {
        Box::pin(async move { self.set_register(name, &request).await.map(|written| written.register.version) })
    }

    fn write_registers(&self, request: RegistersRequest) -> Answer<'_, ()> {
        Box::pin(async move { self.set_registers(&request).await.map(drop) })
    }

    fn lock_documents<'a>(&'a self, scope: Scope<'a>) -> Pending<'a, Result<Held>> {
        Box::pin(async move {
            let end = Instant::now() + LOCK_TIMEOUT;
            let mut held = timeout_at(end, WRITERS.take(scope)).await.context(BUSY)?;
            let mut locked = LOCKED.lock().await;
            let file = match locked.upgrade() {
                Some(file) => file,
                None => Arc::new(lock_file(end).await?),
            };
            *locked = Arc::downgrade(&file);
            held.rest.push(Box::new(file));
            Ok(held)
        })
    }
}

/// Users that may not create the file find that of the agent. Without one, no agent runs here.
async fn lock_file(end: Instant) -> Result<Option<File>> {
    let opened = File::open(LOCK).or_else(|_| File::create(LOCK));
    let Ok(file) = opened else { return Ok(None) };
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(Some(file)),
            Err(TryLockError::WouldBlock) if Instant::now() < end => sleep(LOCK_INTERVAL).await,
            Err(TryLockError::WouldBlock) => bail!(BUSY),
            Err(error) => return Err(error).with_context(|| format!("cannot lock {LOCK}")),
        }
    }
}
