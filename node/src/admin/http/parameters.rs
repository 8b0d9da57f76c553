//! Checks the input of requests that change something or name a database. A parameter that is ignored would make them
//! act on the wrong keys, or act although only a dry run was meant.

use std::collections::BTreeSet;

use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use scatterhoard_api::Operation;

/// Maximum size of a body without content, such as `{}`.
const EMPTY_BODY_BYTES_MAX: usize = 16;

/// Checks that each parameter is known, and has one meaning.
///
/// # Errors
/// The mistake, as text for the client.
pub(super) fn check_query(operation: Operation, query: &str) -> Result<(), String> {
    if !operation.is_strict() {
        return Ok(());
    }
    let names: Vec<_> = operation.parameters().iter().map(|it| it.name()).collect();
    let mut seen = BTreeSet::new();
    for (name, value) in form_urlencoded::parse(query.as_bytes()) {
        match &*name {
            // Libraries for browsers add it to bypass caches.
            "_" => {}
            _ if names.is_empty() => {
                return Err(format!("unknown parameter {name:?}: this operation has none"));
            }
            name if !names.contains(&name) => {
                return Err(format!(
                    "unknown parameter {name:?}: this operation has {}",
                    names.join(", ")
                ));
            }
            name @ ("dry_run" | "confirm")
                if !["", "true", "yes", "1"].contains(&&*value.to_ascii_lowercase()) =>
            {
                return Err(format!(
                    "{name}={value:?} is ambiguous: write {name}=true, or omit it"
                ));
            }
            name if !seen.insert(name.to_owned()) => {
                return Err(format!("the parameter {name} is given twice"));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Checks that an operation without a body got none: its sender would expect the parameters in it to count.
///
/// # Errors
/// The mistake, as text for the client.
pub(super) async fn check_body(operation: Operation, body: &mut Incoming) -> Result<(), String> {
    if !operation.is_strict() || operation == Operation::SetValue {
        return Ok(());
    }
    let content = Limited::new(body, EMPTY_BODY_BYTES_MAX).collect().await.map(|it| it.to_bytes());
    match content.as_deref().map(<[u8]>::trim_ascii) {
        Ok(b"" | b"{}" | b"null") => Ok(()),
        Ok(_) | Err(_) => {
            Err("this operation has no body: put its parameters into the URL".to_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_repeated_and_ambiguous_parameters_are_rejected() {
        let error = |operation, query| check_query(operation, query).unwrap_err();
        assert_eq!(
            error(Operation::Invalidate, "prefix=user:1&database=1"),
            "unknown parameter \"database\": this operation has db, key, prefix, tag"
        );
        assert!(error(Operation::Scale, "nodes=3&dry-run=true").ends_with("has nodes, dry_run"));
        assert!(error(Operation::Scale, "nodes=3&dry_run=false").contains("ambiguous"));
        assert!(error(Operation::SetReplicas, "count=1&confirm=no").contains("ambiguous"));
        assert!(error(Operation::Leave, "node=n2").ends_with("has none"));
        assert_eq!(
            error(Operation::DeleteValue, "key=a&db=1&db=2"),
            "the parameter db is given twice"
        );
    }

    #[test]
    fn valid_queries_and_those_of_probes_pass() {
        for (operation, query) in [
            (Operation::Scale, "nodes=3&dry_run"),
            (Operation::Scale, "nodes=3&dry_run=True&"),
            (Operation::Value, "%6bey=%ff&_=17"),
            (Operation::Leave, ""),
            (Operation::Metrics, "format=prometheus"),
        ] {
            assert_eq!(check_query(operation, query), Ok(()), "{query}");
        }
    }
}
