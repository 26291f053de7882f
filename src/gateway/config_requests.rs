//! Who may read and replace the cluster's table of users and settings, and which replacements a node passes on.
//!
//! Invariant:
//! * `nobody-is-locked-out`: A change of the users leaves its sender an admin. If no admin can sign in all the same, the
//!   certificate of a current voter may change the table. Its key allows everything already.
//!
//! Not here: the leader's checks of the table's slot and of the newest voters (`synod_engine`).

use crate::access::{Denied, Right, UserChange, UserTable};
use crate::audit;
use crate::config::Protection;
use crate::context::Context;
use crate::host::Node;
use crate::settings;
use synod_engine::connections::Security;
use synod_proto::cluster_config::{ClusterConfig, ConfigRequest};
use synod_proto::wire::{Code, Outcome};

/// Most changed users that a log line names.
const CHANGES_LOGGED_MAX: usize = 8;

/// Sets the voter for whom a request speaks: the node of the client's certificate, if it votes and the request claims that.
pub(crate) fn name_voter(request: &mut ConfigRequest, context: &Context<'_>, node: &Node<'_>) {
    let voters = node.machine.replica().membership();
    request.voter = context.client.node_of_certificate().filter(|id| request.as_voter && voters.contains(*id));
}

/// Checks that a request which claims to come from a voter does so.
pub(crate) fn authorize_voter(request: &ConfigRequest, context: &Context<'_>) -> Result<(), Denied> {
    match (request.voter, context.client.node_of_certificate()) {
        (Some(_), _) => Ok(()),
        (None, Some(node)) => {
            Err(context.qualify(Denied::new(format!("the certificate is that of {node}, which is no voter"))))
        }
        (None, None) => {
            Err(Denied::new("--as-voter needs the certificate of a voter in --tls-cert and --tls-key".into()))
        }
    }
}

/// Checks the table in an authorized request, and logs who has sent it.
///
/// # Errors
/// The refusal.
pub(crate) fn check_replacement(request: &ConfigRequest, context: &mut Context<'_>) -> Result<(), Outcome> {
    let Some(replacement) = &request.replacement else { return Ok(()) };
    let next = &*replacement.config;
    let refusal = |code, detail| Outcome::NotDone { code, retry_after_ms: 0, detail, cause: None };

    let users = UserTable::new(&next.users, &next.users_history)
        .map_err(|error| refusal(Code::BadRequest, format!("the users are not valid: {error}")))?;
    settings::check(&next.settings).map_err(|error| refusal(Code::BadRequest, error.to_string()))?;
    if changes_users(next, context) {
        check_users(&users, request, context).map_err(|reason| refusal(Code::Refused, reason.into()))?;
    }

    log(&users, request, context);
    Ok(())
}

/// A node that is behind may be wrong about this, but then its request is refused as `busy` (`admit-by-current-users`).
fn changes_users(next: &ClusterConfig, context: &Context<'_>) -> bool {
    next.users != context.shared.sources.table().map_or("", UserTable::text)
}

fn check_users(next: &UserTable, request: &ConfigRequest, context: &Context<'_>) -> Result<(), &'static str> {
    let Some(users) = next.users() else {
        return Security::Require { takes_secrets: false }.check_client(&context.client.channel).map_err(|_| {
            "without users, only a user's certificate gives access: send this change with one, so that you keep yours"
        });
    };

    if context.shared.config.tls_protection() != Protection::On {
        return Err(
            "users need TLS, which this node does not require: restart all nodes with --tls-cert, --tls-key and --tls-ca",
        );
    }
    if request.voter.is_none() && users.judge(&context.client.identity, Right::Admin).is_err() {
        return Err(
            "this change would take the admin right or the secret from its own sender: let another admin send it",
        );
    }
    Ok(())
}

fn log(next: &UserTable, request: &ConfigRequest, context: &mut Context<'_>) {
    let changes = context.shared.sources.table().map(|table| next.changes_since(table)).unwrap_or_default();
    let what = match &changes[..] {
        [] => "the cluster's settings, or the record of its users files".to_owned(),
        _ if next.users().is_none() => "the users: removed all".to_owned(),
        _ => {
            let named = Vec::from_iter(changes.iter().take(CHANGES_LOGGED_MAX).map(UserChange::to_string));
            let more = if changes.len() > named.len() { ", and more" } else { "" };
            format!("the users: {}{more}", named.join(", "))
        }
    };

    let (level, who) = match request.voter {
        Some(voter) => (log::Level::Warn, format!("the certificate of voter {voter} at {}", context.client.address())),
        None => (log::Level::Info, audit::who(context)),
    };
    context.shared.monitor.log(level, "cluster_config", context.now, &format!("{who} asks to change {what}"));
}
