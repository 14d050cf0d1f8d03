//! The findings `manager-locked`, `manager-unsealed` and `autolock-token-file`. Pure.

use std::path::PathBuf;

use gossipd_core::node::Member;

use super::named::Named;
use crate::agent::security::Trust;
use crate::agent::security::settings::Registers;

/// What this node knows of autolock.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Autolock {
    pub is_locked_here: bool,
    /// Other managers.
    pub locked: Vec<Named>,
    /// With autolock, this manager has not sealed its secrets.
    pub is_open_here: bool,
    /// With autolock, the token file on the disk that has the key of the CA.
    pub token_file: Option<PathBuf>,
}

impl Autolock {
    pub(super) fn of(trust: &Trust, registers: &Registers, members: &[Member], token_file: Option<PathBuf>) -> Self {
        let locked = members.iter().filter(|member| member.swim.identity.id != trust.me && registers.is_locked(member));
        let is_on = registers.key_id().is_some();
        Self {
            is_locked_here: trust.is_locked(),
            locked: locked.map(Named::of).collect(),
            is_open_here: is_on && trust.cert_expiry_s().is_some() && trust.unlock_key().is_none(),
            token_file,
        }
    }

    pub(super) fn has_locked_manager(&self) -> bool {
        self.is_locked_here || !self.locked.is_empty()
    }

    pub(super) fn report_locked(&self) -> Option<(String, String)> {
        let own = self.is_locked_here.then(|| "this node".to_owned());
        let names = own.into_iter().chain(self.locked.iter().map(Named::to_string)).collect::<Vec<_>>().join(", ");
        self.has_locked_manager().then(|| {
            let what = format!("locked managers act as workers, and get no secrets for tasks: {names}");
            (what, format!("on {names}: run 'gossipctl unlock' or 'docker swarm unlock', and enter the unlock key"))
        })
    }

    pub(super) fn report_token_file(&self) -> Option<(String, String)> {
        let file = self.token_file.as_ref()?.display();
        Some((
            format!("autolock does not protect this disk: the founder's token in {file} is the key of the CA"),
            format!(
                "run 'shred -u {file}' here, as a member needs no token; on new machines, keep the token file in /run"
            ),
        ))
    }

    pub(super) fn report_unsealed(&self) -> Option<(String, String)> {
        self.is_open_here.then(|| {
            let what = "autolock is on, but the secrets of this manager are not sealed: it has not got the unlock key";
            (what.to_owned(), "unlock another manager, or run 'gossipctl unlock-key --rotate' here".to_owned())
        })
    }
}
