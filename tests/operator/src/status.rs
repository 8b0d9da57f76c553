//! The status of one node, as an operator reads it.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;

use crate::{Address, Site};

/// A node waits for the reports of other members for a part of this.
const TIMEOUT: Duration = Duration::from_secs(5);

/// It has no fields if the node does not answer.
pub(crate) struct Status(Value);

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

impl Status {
    /// The node's own view. This causes no messages between nodes, which could hide a fault.
    pub(crate) fn local(site: &mut dyn Site, of: Address) -> Self {
        Self::parse(site.http(of, "GET /api/status?local", TIMEOUT))
    }

    /// The output of `hoard status`.
    pub(crate) fn with_reports(site: &mut dyn Site, of: Address) -> Self {
        Self::parse(site.http(of, "GET /api/status", TIMEOUT))
    }

    fn parse(response: Option<(u16, String)>) -> Self {
        Self(response.and_then(|it| serde_json::from_str(&it.1).ok()).unwrap_or_default())
    }

    pub(crate) fn node(&self) -> &str {
        text(&self.0["node"])
    }

    pub(crate) fn name(&self) -> &str {
        text(&self.0["name"])
    }

    pub(crate) fn cluster(&self) -> &str {
        text(&self.0["cluster"])
    }

    /// The ids of the members.
    pub(crate) fn members(&self) -> BTreeSet<&str> {
        items(&self.0["members"]).map(|it| text(&it["node"])).collect()
    }

    pub(crate) fn is_member(&self) -> bool {
        self.members().contains(self.node())
    }

    pub(crate) fn leads_controller(&self) -> bool {
        self.0["controller"]["leader"] == self.name()
    }

    pub(crate) fn leads_first_partition(&self) -> bool {
        self.0["partitions"][0]["leader"] == self.name()
    }

    /// The number of replicas that each partition should have.
    pub(crate) fn copies_count(&self) -> usize {
        let replicas = self.0["replication"]["replicas"].as_u64().unwrap_or(0);
        self.members().len().min(replicas as usize)
    }

    /// Returns true if it is ready, no member leaves, and each of its partitions has all voters.
    pub(crate) fn is_complete(&self) -> bool {
        let mut own = items(&self.0["partitions"]).filter(|it| !it["keys"].is_null());
        self.0["ready"] == true
            && items(&self.0["members"]).all(|it| it["state"] == "active")
            && own.all(|it| items(&it["voters"]).count() == self.copies_count())
    }

    pub(crate) fn claims_to_serve(&self) -> bool {
        let summary = text(&self.0["summary"]["text"]);
        summary.contains("All requests are served") || summary.contains(" healthy")
    }

    /// The kind and the text of each problem. Releases have one kind for several warnings, so two get their words as the kind.
    pub(crate) fn problems(&self) -> impl Iterator<Item = (&str, &str)> {
        items(&self.0["problems"]).map(|problem| {
            let sentence = text(&problem["text"]);
            let words =
                ["set aside", "another history"].into_iter().find(|it| sentence.contains(it));
            (words.unwrap_or(text(&problem["kind"])), sentence)
        })
    }

    pub(crate) fn mentions(&self, words: &str) -> bool {
        self.problems().any(|it| it.1.contains(words))
    }

    /// The names in each `hoard recover --ended` that it prints.
    pub(crate) fn names_to_give_up(&self) -> BTreeSet<&str> {
        let commands = self.problems().flat_map(|it| it.1.split("`hoard recover --ended ").skip(1));
        commands
            .filter_map(|it| it.split('`').next())
            .flat_map(|it| it.split(" --ended "))
            .collect()
    }
}
