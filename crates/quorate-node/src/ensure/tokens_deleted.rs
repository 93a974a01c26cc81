//! Ensures that the cluster has no bootstrap token of Quorate any more.

use super::{ANSWER_WITHIN, Act, Work, own_api};
use crate::{error::ActionError, facts, kubernetes::token};
use quorate_plan::{Permit, state};

impl Act for state::TokensDeleted {
    async fn act(&self, work: &Work<'_>, _permit: Option<Permit>) -> Result<(), ActionError> {
        let client = own_api(work)?;
        let tokens = facts::own_tokens(&client)
            .await
            .map_err(ActionError::kube("the bootstrap tokens"))?;
        for id in tokens {
            token::withdraw(&client, &id, ANSWER_WITHIN)
                .await
                .map_err(ActionError::kube("deleting a bootstrap token"))?;
        }
        Ok(())
    }
}
