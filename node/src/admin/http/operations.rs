//! Operations of the HTTP interface. `openapi.json` describes each of them for users.

use hyper::{Method, StatusCode};

/// The OpenAPI document, as `GET /api/openapi.json` returns it.
pub(super) const DOCUMENT: &str = include_str!("openapi.json");

/// An operation: one method of one path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Page,
    Document,
    Health,
    Ready,
    Metrics,
    Status,
    Statistics,
    History,
    Events,
    Live,
    SlowCommands,
    Clients,
    LostGroups,
    Leave,
    Drain,
    NodeEnded,
    Bootstrap,
    Upgrade,
    Key,
    TopKeys,
    Queues,
    Value,
    SetValue,
    DeleteValue,
    Invalidate,
    Scale,
    ReleaseLeaderships,
}

const OPERATIONS: [(Method, &str, Operation); 27] = [
    (Method::GET, "/", Operation::Page),
    (Method::GET, "/api/openapi.json", Operation::Document),
    (Method::GET, "/health", Operation::Health),
    (Method::GET, "/ready", Operation::Ready),
    (Method::GET, "/metrics", Operation::Metrics),
    (Method::GET, "/api/status", Operation::Status),
    (Method::GET, "/api/statistics", Operation::Statistics),
    (Method::GET, "/api/history", Operation::History),
    (Method::GET, "/api/events", Operation::Events),
    (Method::GET, "/api/live", Operation::Live),
    (Method::GET, "/api/slow-commands", Operation::SlowCommands),
    (Method::GET, "/api/clients", Operation::Clients),
    (Method::GET, "/api/lost-groups", Operation::LostGroups),
    (Method::POST, "/api/leave", Operation::Leave),
    (Method::POST, "/api/drain", Operation::Drain),
    (Method::POST, "/api/node-ended", Operation::NodeEnded),
    (Method::POST, "/api/bootstrap", Operation::Bootstrap),
    (Method::POST, "/api/upgrade", Operation::Upgrade),
    (Method::GET, "/api/key", Operation::Key),
    (Method::GET, "/api/top-keys", Operation::TopKeys),
    (Method::GET, "/api/queues", Operation::Queues),
    (Method::GET, "/api/value", Operation::Value),
    (Method::PUT, "/api/value", Operation::SetValue),
    (Method::DELETE, "/api/value", Operation::DeleteValue),
    (Method::POST, "/api/invalidate", Operation::Invalidate),
    (Method::POST, "/api/scale", Operation::Scale),
    (Method::POST, "/api/release-leaderships", Operation::ReleaseLeaderships),
];

impl Operation {
    /// The operation of a request, or the status of its error response.
    pub(super) fn find(method: &Method, path: &str) -> Result<Self, StatusCode> {
        let mut with_path = OPERATIONS.iter().filter(|(_, known, _)| *known == path).peekable();
        if with_path.peek().is_none() {
            return Err(StatusCode::NOT_FOUND);
        }
        let method = if method == Method::HEAD { &Method::GET } else { method };
        let operation = with_path.find(|(known, _, _)| known == method);
        operation.map(|(_, _, operation)| *operation).ok_or(StatusCode::METHOD_NOT_ALLOWED)
    }

    /// The methods of a path, as the header `Allow` lists them.
    pub(super) fn methods_of(path: &str) -> String {
        let with_path = OPERATIONS.iter().filter(|(_, known, _)| *known == path);
        let names =
            with_path.map(
                |(method, _, _)| if method == Method::GET { "GET, HEAD" } else { method.as_str() },
            );
        names.collect::<Vec<_>>().join(", ")
    }

    /// Returns true if the response contains data of clients, which needs the admin token or the password.
    pub(super) fn is_private(self) -> bool {
        match self {
            Self::SlowCommands
            | Self::Clients
            | Self::Key
            | Self::TopKeys
            | Self::Queues
            | Self::Value => true,
            Self::Page
            | Self::Document
            | Self::Health
            | Self::Ready
            | Self::Metrics
            | Self::Status
            | Self::Statistics
            | Self::History
            | Self::Events
            | Self::Live
            | Self::LostGroups
            | Self::Leave
            | Self::Drain
            | Self::NodeEnded
            | Self::Bootstrap
            | Self::Upgrade
            | Self::SetValue
            | Self::DeleteValue
            | Self::Invalidate
            | Self::Scale
            | Self::ReleaseLeaderships => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_document_describes_exactly_the_existing_operations() {
        let document: serde_json::Value = serde_json::from_str(DOCUMENT).expect("valid JSON");
        let paths = document["paths"].as_object().expect("paths");
        let described = paths.iter().flat_map(|(path, operations)| {
            let methods = operations.as_object().expect("operations").keys();
            methods.map(move |method| (method.to_uppercase(), path.as_str()))
        });
        let existing = OPERATIONS.iter().map(|(method, path, _)| (method.to_string(), *path));
        assert_eq!(described.collect::<BTreeSet<_>>(), existing.collect());
    }

    #[test]
    fn the_document_describes_exactly_the_accepted_parameters() {
        let document: serde_json::Value = serde_json::from_str(DOCUMENT).expect("valid JSON");
        for (method, path, operation) in &OPERATIONS {
            let Some(names) = super::super::parameters::names_of(*operation) else {
                assert_eq!(method, Method::GET, "{path}");
                continue;
            };
            let description = &document["paths"][path][method.as_str().to_lowercase()];
            let parameters = description["parameters"].as_array().expect("parameters").iter();
            let resolved = parameters.map(|it| match it["$ref"].as_str() {
                Some(reference) => document.pointer(&reference[1..]).expect("a valid reference"),
                None => it,
            });
            let described =
                resolved.filter(|it| it["in"] == "query").filter_map(|it| it["name"].as_str());
            assert_eq!(
                described.collect::<BTreeSet<_>>(),
                names.iter().copied().collect(),
                "{path}"
            );
            assert!(description["responses"]["400"].is_object(), "{path}");
        }
    }

    #[test]
    fn unknown_paths_and_methods_are_errors() {
        let find = |method, path| Operation::find(&method, path);
        assert_eq!(find(Method::GET, "/api/status"), Ok(Operation::Status));
        assert_eq!(find(Method::HEAD, "/health"), Ok(Operation::Health));
        assert_eq!(find(Method::GET, "/api/leave"), Err(StatusCode::METHOD_NOT_ALLOWED));
        assert_eq!(find(Method::GET, "/api"), Err(StatusCode::NOT_FOUND));
        assert_eq!(Operation::methods_of("/api/value"), "GET, HEAD, PUT, DELETE");
    }
}
