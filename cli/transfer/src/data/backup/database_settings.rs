//! Gives the target of a restore the settings of the databases in the backup, and warns of each one that it does not get.
//!
//! This precedes the first key, which would create an unsharded database, or could be evicted.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context as _;
use scatterhoard_api::DatabaseSettings;

use crate::data::transfer::Target;
use crate::data::transfer::report::warn;
use crate::options::RestoreOptions;
use crate::output::terminal;
use crate::print_text;
use crate::remote::http_client::HttpClient;
use crate::remote::queries::response_error;

/// Longer than a node waits for its controller.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn restore(
    args: &RestoreOptions,
    saved: &DatabaseSettings,
    target: &mut Target,
) -> anyhow::Result<()> {
    let present = target.database_settings()?;
    let set = |name: &str, value: &str, otherwise: &str| {
        // Without this parameter, a new number would turn it on.
        let rest = match name {
            "sharded-database" => format!("&divide_plain_multi={}", present.divide_plain_multi),
            _ => String::new(),
        };
        let refusal = request(args, &format!("{}={value}{rest}", name.replace('-', "_")))
            .with_context(|| format!("cannot set {name}"))?;
        match &refusal {
            None => print_text(&format!("set {name} to {value}\n")),
            Some(reason) => warn(&terminal::plain_line(&format!(
                "{otherwise}; cannot set {name} to {value}: {reason}"
            ))),
        }
        anyhow::Ok(refusal.is_none())
    };
    let has_same_number = match saved.sharded_database {
        number if number == present.sharded_database => true,
        Some(number @ 1..) => {
            let otherwise = format!("database {number} was sharded, and becomes unsharded");
            set("sharded-database", &number.to_string(), &otherwise)?
        }
        Some(0) | None => false,
    };
    if has_same_number && saved.divide_plain_multi && !present.divide_plain_multi {
        set(
            "divide-plain-multi",
            "yes",
            "MSET and plain transactions were divided, and now need one slot",
        )?;
    }
    let protected =
        BTreeSet::from_iter(saved.noeviction_databases.iter().chain(&present.noeviction_databases));
    if protected.len() > present.noeviction_databases.len() {
        let list = Vec::from_iter(protected.into_iter().map(u8::to_string)).join(",");
        set("noeviction-databases", &list, "keys that were protected may be evicted")?;
    }
    Ok(())
}

/// Returns the reason of a lasting refusal. After an error, another restore may succeed.
fn request(args: &RestoreOptions, query: &str) -> anyhow::Result<Option<String>> {
    if args.replace || !args.to.is_empty() {
        // The target may be in use, or has no known HTTP port.
        return Ok(Some("a restore with --replace or --to changes no setting".to_owned()));
    }
    let client = HttpClient::new(args.admin.clone())?;
    let response = client.post(&format!("/api/database-settings?{query}"), TIMEOUT)?;
    match response.status {
        202 => Ok(None),
        404 => Ok(Some("the target has an earlier release".to_owned())),
        401 | 403 | 409 => Ok(Some(response.text.trim().to_owned())),
        _ => response_error(&client, &response),
    }
}
