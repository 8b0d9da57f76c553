//! `requirepass` as a [shared change](super::shared_change). Each node serves all keys, so the password of one protects nothing.

use scatterhoard_command::acl::PasswordHash;
use serde::{Deserialize, Serialize};
use tracing::{info, warn};

use super::shared_change::{ChangeRequest, Changes, SharedValue};
use crate::config::Stamp;
use crate::control::context::ControlContext;
use crate::peer::request::requests;

/// The hash of a password. `None`: there is no password.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Requirepass(Option<[u8; 32]>);

pub(crate) type PasswordRequest = ChangeRequest<Requirepass>;

requests! { SetPassword on Control: PasswordRequest as Bincode => Stamp as Bincode; }

impl Requirepass {
    /// An empty text means no password.
    pub(crate) fn of(password: &[u8]) -> Self {
        Self((!password.is_empty()).then(|| PasswordHash::of(password).into()))
    }
}

impl SharedValue for Requirepass {
    const NAME: &str = "requirepass";

    fn changes(core: &ControlContext) -> &Changes {
        &core.settings.password_changes
    }

    fn apply(self, core: &ControlContext) {
        let (users, hash) = (&core.shared.users, self.0.map(PasswordHash::from));
        if hash.is_none() && users.is_protected {
            warn!("requirepass was removed at another member; protected mode keeps it at this one");
        } else if users.requirepass() != hash {
            info!("requirepass changed");
            users.set_requirepass(hash);
        }
    }
}
