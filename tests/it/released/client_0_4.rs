//! The same for what 0.4.0 has added.
#![allow(dead_code, reason = "it only has to compile")]

use gossipd::api::watch::{Line, View};
use gossipd::api::{
    ANSWER_TASK_PREFIX, BACKUP_LACKS_HEADER, BOOT_LABEL, ClusterSettings, DataKey, Endpoint, FindingCode, FounderToken,
    HistoryEntry, HistoryQuery, LEAVE_LABEL, Member, PING_LABEL, REACH_KEY, REMOVAL_LABEL_PREFIX, SHUTDOWN_KEY,
    SettingsRequest, UnlockKey, boot_id, nearness,
};
use gossipd::client::{Client, ClientError, MemberTable, NetworkTable, Notice, Standing, Subscription, Update};
use gossipd::record::NodeId;
use gossipd::record::near::Nearness;
use tokio::io::AsyncRead;

fn is_archive(_: impl AsyncRead + Send + Unpin + 'static) {}

async fn call_every_request(client: &Client) -> Result<(), ClientError> {
    let mut query = HistoryQuery::default();
    [query.since, query.until, query.node, query.service] = [const { None::<String> }; 4];
    query.limit = Some(1_usize);
    let _: Vec<HistoryEntry> = client.history(&query).await?;
    let (archive, _lacks): (_, Option<String>) = client.checked_backup().await?;
    is_archive(archive);
    let request = SettingsRequest::new(Some(String::new()), Some(true));
    let _: [ClusterSettings; 3] =
        [client.settings().await?, client.change_settings(&request).await?, client.unlock("GDKEY-1-").await?];
    let _: (Option<String>, Option<bool>) = (request.cert_expiry, request.autolock);
    let FounderToken { token } = client.founder_token().await?;
    let _: String = token;
    let _: [UnlockKey; 2] = [client.unlock_key().await?, client.rotate_unlock_key().await?];
    let _: DataKey = client.data_key().await?;
    Ok(())
}

fn read_every_field(
    entry: HistoryEntry,
    settings: &ClusterSettings,
    unlock: UnlockKey,
    data: DataKey,
    member: &Member,
) {
    let _: (u32, u64, bool, Vec<String>) = (entry.format, entry.seq, entry.trouble, entry.services);
    let _: [String; 5] = [entry.time, entry.kind, entry.id, entry.what, entry.state];
    let _: [Option<String>; 4] = [entry.node, entry.by, entry.why, entry.after];
    let _: ([Option<u64>; 2], Option<u32>) = ([entry.version, entry.count], entry.uid);
    let _: (Option<u64>, [bool; 2]) = (settings.cert_expiry_s, [settings.autolock, settings.locked]);
    let _: (Option<String>, Vec<NodeId>) = (unlock.key, unlock.away);
    let _: ([bool; 2], Option<String>, Vec<String>) = ([data.locked, data.sealed], data.key, data.former);
    let _: [bool; 4] =
        [member.is_unreached(), member.is_shutting_down(), View::default().joined, View::default().isolated];
    let _: Nearness = nearness([member].into_iter()).with_unreached([member.id]);
    let _: Option<&'static str> = boot_id();
}

async fn follow_notices(mut subscription: Subscription, line: &Line) -> Result<(), ClientError> {
    let (mut members, mut network) = (MemberTable::default(), NetworkTable::default());
    while let Some(notice) = subscription.next_notice().await {
        let notice: Notice = notice?;
        members.follow(&notice);
        network.follow(&notice);
        match notice {
            Notice::Update(update) => drop::<Update>(update),
            Notice::Standing(standing) => drop::<String>(standing.to_string()),
            _ => {}
        }
    }
    let _: [Standing; 2] = [members.standing(), network.standing()];
    let _: Option<Standing> = Standing::of_line(line, b"{}");
    let _: Vec<&Endpoint> = network.usable(&members, "web").collect();
    Ok(())
}

const STANDINGS: [Standing; 4] = [Standing::Disconnected, Standing::NotSynced, Standing::Isolated, Standing::Current];
const CODES: [FindingCode; 7] = [
    FindingCode::FounderAlone,
    FindingCode::LinkBroken,
    FindingCode::ManagerForgotten,
    FindingCode::ManagerLocked,
    FindingCode::ManagerUnsealed,
    FindingCode::TokenLost,
    FindingCode::TokenOutdated,
];
const NAMES: [&str; 9] = [
    ANSWER_TASK_PREFIX,
    BACKUP_LACKS_HEADER,
    BOOT_LABEL,
    HistoryEntry::GONE,
    LEAVE_LABEL,
    PING_LABEL,
    REACH_KEY,
    REMOVAL_LABEL_PREFIX,
    SHUTDOWN_KEY,
];
