//! Which services may have a name in DNS. With it, a query or a new service needs no walk through all services.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Tables;
use crate::model::document::Document;

/// The owners of each name, and how often each of them has it. Case does not count. Copies of the tables share it until it changes.
#[derive(Debug, Clone, Default)]
pub(super) struct Names(Arc<BTreeMap<String, BTreeMap<String, usize>>>);

impl Names {
    /// Replaces pairs of a name and its owner.
    pub(super) fn replace(&mut self, old: &[(&str, &str)], new: &[(&str, &str)]) {
        if old == new {
            return;
        }
        let all = Arc::make_mut(&mut self.0);
        for (name, owner) in new {
            *all.entry(name.to_ascii_lowercase()).or_default().entry((*owner).to_owned()).or_default() += 1;
        }
        for (name, owner) in old {
            let name = name.to_ascii_lowercase();
            let Some(owners) = all.get_mut(&name) else { continue };
            match owners.get_mut(*owner) {
                Some(count @ 2..) => *count -= 1,
                _ => _ = owners.remove(*owner),
            }
            if owners.is_empty() {
                all.remove(&name);
            }
        }
    }

    pub(super) fn owners(&self, name: &str) -> impl Iterator<Item = &String> + use<'_> {
        self.0.get(&name.to_ascii_lowercase()).into_iter().flat_map(BTreeMap::keys)
    }
}

impl Tables {
    /// The services that have this name or alias in any network, in their spec or in a task. A service may come twice.
    pub(crate) fn services_called(&self, name: &str) -> impl Iterator<Item = &Arc<Document>> + use<'_> {
        let of_tasks = self.tasks.aliases.owners(name).filter_map(|id| self.services.with_id(id));
        self.services.called(name).chain(of_tasks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owner_keeps_a_name_until_its_last_use_ends_and_copies_keep_their_state() {
        let owners = |names: &Names, name| names.owners(name).cloned().collect::<Vec<_>>();
        let mut names = Names::default();
        names.replace(&[], &[("Web", "shop"), ("web", "shop"), ("web", "blog"), ("db", "blog")]);
        let copy = names.clone();

        names.replace(&[("web", "shop"), ("web", "blog")], &[("www", "blog")]);
        assert_eq!(["WEB", "www", "db"].map(|name| owners(&names, name)), [["shop"], ["blog"], ["blog"]]);
        names.replace(&[("Web", "shop"), ("www", "blog"), ("db", "blog")], &[]);
        assert!(names.0.is_empty(), "{names:?}");
        assert_eq!(owners(&copy, "web"), ["blog", "shop"]);
    }
}
