//! Summary: the problems as a few sentences, with the command that helps against the most severe one.

use scatterhoard_api::{Level, Summary};
use scatterhoard_ring::{ClusterMap, PersistenceMode};

use super::kind::Requests;
use super::{Kind, Problems};

/// Maximum number of sentences for one kind. Hundreds of members can have the same problem.
const SAME_KIND_COUNT_MAX: usize = 3;

/// The facts of a summary, apart from the problems.
pub(in crate::admin) struct Facts<'a> {
    pub(in crate::admin) map: &'a ClusterMap,
    /// Number of further nodes that may fail before some Raft group has no majority.
    pub(in crate::admin) tolerated_failures: usize,
    /// True if the list has the report of each leader. Otherwise one of them may reject requests.
    pub(in crate::admin) has_all_reports: bool,
}

impl Problems {
    pub(in crate::admin) fn summary(&self, facts: &Facts<'_>) -> Summary {
        let worst = self.iter().next();
        let level = match worst {
            None => Level::Ok,
            Some(it) if it.level == Level::Critical => Level::Critical,
            Some(_) => Level::Warning,
        };
        let all_served = facts.has_all_reports
            && level != Level::Critical
            && self.0.iter().all(|(kind, _)| kind.requests() == Requests::Served);
        let mut clauses = self.clauses();
        match clauses.first_mut() {
            None => clauses.push(facts.health()),
            Some(first) if all_served => first.insert_str(0, "All requests are served, but "),
            Some(_) => {}
        }
        let reduces_tolerance =
            |kind| matches!(kind, Kind::FailedMember | Kind::FailedDisk | Kind::MissingMembers);
        if level == Level::Warning && self.0.iter().any(|&(kind, _)| reduces_tolerance(kind)) {
            clauses.push(facts.tolerance());
        }
        Summary {
            level,
            text: Vec::from_iter(clauses.into_iter().map(|it| facts.sentence(it))).join(" "),
            command: worst.and_then(|it| it.command.clone()),
            since_ms: None,
            all_served: Some(all_served),
        }
    }

    fn clauses(&self) -> Vec<String> {
        let mut clauses = Vec::new();
        for same in self.0.chunk_by(|a, b| a.0 == b.0) {
            match &same[0] {
                (Kind::Incomplete, first) => {
                    clauses.push(format!("the cluster is not complete: {}", first.text))
                }
                _ => clauses
                    .extend(same.iter().take(SAME_KIND_COUNT_MAX).map(|(_, it)| it.text.clone())),
            }
        }
        if let count @ 1.. = self.0.len() - clauses.len() {
            clauses.push(format!("the list of problems has {count} more"));
        }
        clauses
    }
}

impl Facts<'_> {
    fn health(&self) -> String {
        let members = match self.map.members.len() {
            1 => "The only member is healthy".to_owned(),
            count => format!("All {count} members are healthy"),
        };
        let part =
            if self.map.persistence.promised == PersistenceMode::Off { "node" } else { "disk" };
        match usize::from(self.map.settings.replicas).min(self.map.active_count()) {
            1 => format!("{members}. There are no replicas: data is lost if a {part} fails"),
            count => {
                format!("{members}, and each partition has {count} replicas. {}", self.tolerance())
            }
        }
    }

    fn tolerance(&self) -> String {
        match self.tolerated_failures {
            0 => "The next failure can stop the cluster".to_owned(),
            1 => "One more node may fail".to_owned(),
            count => format!("{count} more nodes may fail"),
        }
    }

    /// Adds the period, and a capital letter unless that would change the name of a member.
    fn sentence(&self, mut text: String) -> String {
        let mut rests = self.map.members.values().filter_map(|it| text.strip_prefix(&it.name));
        let starts_with_name = rests.any(|rest| !rest.starts_with(char::is_alphanumeric));
        if let Some(first) = text.get_mut(..1).filter(|_| !starts_with_name) {
            first.make_ascii_uppercase();
        }
        if text.ends_with('.') { text } else { text + "." }
    }
}
