//! A small client for the parts of AWS that Quorate uses: load balancers and their targets (ELBv2), instances and security group rules (EC2), and
//! buckets ([`open_bucket`]).
//!
//! Start at [`Aws`]. It has a region, credentials that AWS's own code finds, and one method for each call. A call has one deadline, which includes
//! its retries. The client retries errors that AWS marks as temporary (throttling, 5xx) and connection failures. That is safe, because every call
//! either reads or sets a final state.
//!
//! Calls that create or delete resources are deliberately absent, because Terraform does that.

mod api;
mod credentials;
mod credentials_client;
mod ec2;
mod elb;
mod endpoint;
mod error;
mod names;
mod retry;
mod s3;
mod settings;
mod xml;

pub use api::{Aws, Options, StandIn};
pub use aws_smithy_async::time::{SharedTimeSource, TimeSource};
pub use credentials::{CredentialsError, Looked};
pub use ec2::{Direction, Instance, InstanceState, Peer, Rule};
pub use elb::{
    HealthCheck, Listener, LoadBalancer, Target, TargetGroup, TargetHealth, TargetState, Zone,
    ZoneAddress,
};
pub use endpoint::{Arn, Region, RegionError, Service};
pub use error::{AwsError, ServiceError};
pub use quorate_http::{Dial, HttpError, Phase, Stream};
pub use retry::Retries;
pub use s3::{BucketPlace, open_bucket};
pub use settings::ProfileError;
