//! The connections to the agents of a move. The data passes through this program, as only managers call other nodes.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use anyhow::{Context as _, Result, anyhow, bail};
use gossipd::client::Client;
use gossipd::record::NodeId;

use super::progress::Bar;
use super::{Agents, Node};
use crate::host::link::{Frame, Link};
use crate::model::problem::printable;
use crate::model::protocol::TwoWayCall;
use crate::model::volumes::orders::{Measure, Order, Report};

#[derive(Debug)]
pub(crate) struct Links {
    client: Client,
    open: BTreeMap<NodeId, Link>,
}

/// What an agent has sent, unless that ends the move.
fn report(name: &str, frame: Option<Frame>) -> Result<Report> {
    let Some(Frame::Message(text)) = frame else { bail!("the connection to {name} is lost") };
    match serde_json::from_slice(&text).with_context(|| format!("{name} has an agent of another version"))? {
        // Tasks choose the names of their files.
        Report::Refused(why) => bail!("{name}: {}", printable(&why, usize::MAX)),
        report => Ok(report),
    }
}

async fn ask(link: &mut Link, name: &str, order: &Order) -> Result<Report> {
    // If it fails, the other direction says why.
    let _ = link.outgoing.send(Frame::message(order)).await;
    report(name, link.incoming.recv().await)
}

impl Links {
    pub(crate) const fn new(client: Client) -> Self {
        Self { client, open: BTreeMap::new() }
    }
}

impl Agents for Links {
    async fn ask(&mut self, (node, name): Node<'_>, order: Order) -> Result<Report> {
        let link = match self.open.entry(node) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(place) => {
                let connection = self.client.call_two_way(&node.to_string(), &TwoWayCall::Move(()).request()).await;
                place.insert(Link::new(connection.with_context(|| name.to_owned())?))
            }
        };
        ask(link, name, &order).await
    }

    async fn copy(
        &mut self,
        [(from, source_name), (to, target_name)]: [Node<'_>; 2],
        volume: &str,
        measure: Measure,
    ) -> Result<()> {
        let mut target = self.open.remove(&to).context("the target has no hold")?;
        let source = self.open.get_mut(&from).context("the source has no hold")?;
        let mut bar = Bar::new(volume, measure.archive_bytes.unwrap_or(measure.bytes));
        let _ = target
            .outgoing
            .send(Frame::message(&Order::Receive { volume: volume.to_owned(), labels: measure.labels }))
            .await;
        let _ = source.outgoing.send(Frame::message(&Order::Send(volume.to_owned()))).await;
        let pass_on = async {
            loop {
                match source.incoming.recv().await {
                    Some(Frame::Data(bytes)) => {
                        bar.add(bytes.len());
                        let _ = target.outgoing.send(Frame::Data(bytes)).await;
                    }
                    last => return report(source_name, last),
                }
            }
        };
        let sent = tokio::select! {
            biased;
            early = target.incoming.recv() => report(target_name, early).and_then(|_| Err(anyhow!("{target_name} has ended early"))),
            sent = pass_on => sent,
        };
        let Report::Sent(sum) = sent? else { bail!("{source_name} has sent no checksum") };
        ask(&mut target, target_name, &Order::End(sum)).await?;
        bar.finish();
        self.open.insert(to, target);
        Ok(())
    }

    fn close(&mut self, node: NodeId) {
        self.open.remove(&node);
    }

    fn tell(&mut self, what: &str) {
        eprintln!("{what} …");
    }
}
