//! Leases, and keys that disappear with them.

use std::time::Duration;

use crate::wire;
use crate::{Client, EtcdError};

/// A lease. etcd deletes its keys when it expires or is revoked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseId(i64);

impl Client {
    /// Creates a lease that expires `ttl_s` seconds after its last renewal. A new leader starts that time again.
    ///
    /// # Errors
    /// See [`EtcdError`].
    pub async fn lease_grant(&self, ttl_s: u32, within: Duration) -> Result<LeaseId, EtcdError> {
        let request = wire::LeaseGrantRequest { ttl: ttl_s.into() };
        let answer: wire::LeaseResponse = self
            .unary("/etcdserverpb.Lease/LeaseGrant", request, within)
            .await?;
        Ok(LeaseId(answer.id))
    }

    /// Renews a lease. `false`: it has expired or was revoked.
    ///
    /// # Errors
    /// See [`EtcdError`].
    pub async fn lease_renew(&self, lease: LeaseId, within: Duration) -> Result<bool, EtcdError> {
        let request = wire::LeaseIdRequest { id: lease.0 };
        // The method takes a stream. etcd responds to each request, and ends its stream after the client's.
        let answer: wire::LeaseResponse = self
            .unary("/etcdserverpb.Lease/LeaseKeepAlive", request, within)
            .await?;
        Ok(answer.ttl > 0)
    }

    /// Ends a lease, and deletes its keys.
    ///
    /// # Errors
    /// See [`EtcdError`]. It is an error if the lease does not exist.
    pub async fn lease_revoke(&self, lease: LeaseId, within: Duration) -> Result<(), EtcdError> {
        let request = wire::LeaseIdRequest { id: lease.0 };
        let _: wire::HeaderOnly = self
            .unary("/etcdserverpb.Lease/LeaseRevoke", request, within)
            .await?;
        Ok(())
    }

    /// Writes a key with a lease if it was last modified at `mod_revision`, or does not exist and that is 0. Returns whether it was written.
    ///
    /// # Errors
    /// See [`EtcdError`]. The change may have taken effect all the same.
    pub async fn put_if_unchanged(
        &self,
        key: &[u8],
        value: &[u8],
        lease: LeaseId,
        mod_revision: i64,
        within: Duration,
    ) -> Result<bool, EtcdError> {
        let request = wire::TxnRequest {
            compare: vec![wire::Compare {
                target: wire::COMPARE_MOD_REVISION,
                key: key.to_vec(),
                mod_revision: Some(mod_revision),
            }],
            success: vec![wire::RequestOp {
                put: Some(wire::PutRequest {
                    key: key.to_vec(),
                    value: value.to_vec(),
                    lease: lease.0,
                }),
            }],
        };
        let answer: wire::TxnResponse = self.unary("/etcdserverpb.KV/Txn", request, within).await?;
        Ok(answer.succeeded)
    }
}
