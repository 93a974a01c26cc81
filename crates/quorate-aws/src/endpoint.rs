//! Regions, ARNs, and the endpoints of services. An endpoint is derived from the region, or configured.

use std::fmt;
use std::str::FromStr;

use http::Uri;
use quorate_base::escape;

use crate::settings::Settings;
use quorate_http::{HttpError, address};

/// An AWS service that this client calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Service {
    /// ELBv2: load balancers and their targets.
    Balancers,
    /// EC2: instances and security groups.
    Ec2,
}

impl Service {
    /// The name in signatures, host names and IAM policies.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Service::Balancers => "elasticloadbalancing",
            Service::Ec2 => "ec2",
        }
    }

    /// The version of the query API.
    pub(crate) fn version(self) -> &'static str {
        match self {
            Service::Balancers => "2015-12-01",
            Service::Ec2 => "2016-11-15",
        }
    }

    /// The name in the `services` sections of the configuration. In upper case it is part of `AWS_ENDPOINT_URL_…`.
    fn id(self) -> &'static str {
        match self {
            Service::Balancers => "elastic_load_balancing_v2",
            Service::Ec2 => "ec2",
        }
    }
}

/// A region such as `eu-central-1`. It becomes part of host names, so it can contain only lower-case letters, digits and dashes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Region(String);

impl FromStr for Region {
    type Err = RegionError;

    fn from_str(text: &str) -> Result<Region, RegionError> {
        let fits = text.len() <= 32
            && text.split('-').count() >= 3
            && text.split('-').all(|part| {
                !part.is_empty()
                    && part
                        .bytes()
                        .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
            });
        match fits {
            true => Ok(Region(text.to_owned())),
            false => Err(RegionError::Invalid {
                text: escape::value(text, 100),
            }),
        }
    }
}

impl fmt::Display for Region {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Region {
    /// Its name.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The domain of host names in the region's partition. `None` for isolated partitions.
    pub(crate) fn suffix(&self) -> Option<&'static str> {
        let mut parts = self.0.split('-');
        match (parts.next()?, parts.next()?) {
            ("cn", _) => Some("amazonaws.com.cn"),
            ("eusc", _) => Some("amazonaws.eu"),
            (_, part) if part.starts_with("iso") => None,
            _ => Some("amazonaws.com"),
        }
    }

    /// Returns the endpoint of a service in this region: the one from environment or profile, or AWS's default.
    pub(crate) fn endpoint(
        &self,
        service: Service,
        settings: &Settings,
    ) -> Result<Uri, RegionError> {
        self.endpoint_of(service.id(), service.name(), settings)
    }

    /// Like [`Self::endpoint`], by a service's names in the configuration and in host names.
    pub(crate) fn endpoint_of(
        &self,
        id: &str,
        name: &str,
        settings: &Settings,
    ) -> Result<Uri, RegionError> {
        let instead = || format!("AWS_ENDPOINT_URL_{}", id.to_ascii_uppercase());
        let is_true = |variable, key| {
            let value = settings.get(variable, key, None);
            value.is_some_and(|value| value.eq_ignore_ascii_case("true"))
        };
        let said = settings.get("AWS_ENDPOINT_URL", "endpoint_url", Some(id));
        let ignored = is_true(
            "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS",
            "ignore_configured_endpoint_urls",
        );
        if let Some(url) = said.filter(|_| !ignored) {
            return endpoint(&url);
        }
        for (variable, key) in [
            ("AWS_USE_FIPS_ENDPOINT", "use_fips_endpoint"),
            ("AWS_USE_DUALSTACK_ENDPOINT", "use_dualstack_endpoint"),
        ] {
            if is_true(variable, key) {
                return Err(RegionError::Kind {
                    variable,
                    instead: instead(),
                });
            }
        }
        let suffix = self.suffix().ok_or_else(|| RegionError::Partition {
            region: self.0.clone(),
            instead: instead(),
        })?;
        endpoint(&format!("https://{name}.{}.{suffix}", self.0))
    }
}

/// Parses an endpoint URL, which must not have a path.
pub(crate) fn endpoint(text: &str) -> Result<Uri, RegionError> {
    let url = address(text).map_err(RegionError::Endpoint)?;
    match url.path_and_query().is_none_or(|path| path == "/") {
        true => Ok(url),
        false => Err(RegionError::EndpointPath {
            url: escape::value(text, 200),
        }),
    }
}

/// Why the endpoint of a service cannot be determined.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RegionError {
    /// No region is configured.
    #[error(
        "no AWS region found (looked at {looked})\nhint: set AWS_REGION, or `region` in the profile: `aws configure set region eu-central-1`"
    )]
    None {
        /// The places that were searched, and what was found there.
        looked: String,
    },
    /// The text is not a valid region.
    #[error(
        "`{text}` is not a region\nhint: regions are written like eu-central-1; look at AWS_REGION and at `region` in the profile"
    )]
    Invalid {
        /// The given text, shortened.
        text: String,
    },
    /// The endpoint is not a valid URL.
    #[error(
        "the endpoint of the service cannot be used\nhint: look at AWS_ENDPOINT_URL, and at `endpoint_url` in the profile"
    )]
    Endpoint(#[source] HttpError),
    /// The endpoint has a path.
    #[error("the endpoint {url} has a path; the query API has none")]
    EndpointPath {
        /// The URL.
        url: String,
    },
    /// This client cannot derive endpoints of this type from the region.
    #[error(
        "{variable} is set, and Quorate does not support such endpoints\nhint: name the endpoint itself with {instead}"
    )]
    Kind {
        /// The variable.
        variable: &'static str,
        /// The variable to set instead.
        instead: String,
    },
    /// This client does not know the host names of this partition.
    #[error(
        "region {region} belongs to a partition that Quorate does not know\nhint: name the endpoint itself with {instead}"
    )]
    Partition {
        /// The region.
        region: String,
        /// The variable to set instead.
        instead: String,
    },
}

/// An Amazon Resource Name: `arn:PARTITION:SERVICE:REGION:ACCOUNT:RESOURCE`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Arn {
    text: String,
    region: Region,
}

impl FromStr for Arn {
    type Err = String;

    fn from_str(text: &str) -> Result<Arn, String> {
        let wrong = || {
            format!(
                "`{}` is not the ARN of a regional resource",
                escape::value(text, 200)
            )
        };
        let parts: Vec<&str> = text.splitn(6, ':').collect();
        let [arn, partition, service, region, account, thing] = parts[..] else {
            return Err(wrong());
        };
        let plain = text.len() <= 2048 && text.bytes().all(|byte| byte.is_ascii_graphic());
        let account = account.len() == 12 && account.bytes().all(|byte| byte.is_ascii_digit());
        if arn != "arn"
            || !partition.starts_with("aws")
            || service.is_empty()
            || thing.is_empty()
            || !account
            || !plain
        {
            return Err(wrong());
        }
        Ok(Arn {
            text: text.to_owned(),
            region: region.parse().map_err(|_| wrong())?,
        })
    }
}

impl fmt::Display for Arn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Arn {
    /// The region of the resource. A client for the resource must use the same one.
    pub fn region(&self) -> &Region {
        &self.region
    }

    /// The whole text.
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_http::server;

    fn endpoint(
        region: &str,
        service: Service,
        variables: &[(&str, &str)],
    ) -> Result<String, RegionError> {
        let region: Region = region.parse()?;
        let url = region.endpoint(service, &Settings::of(variables))?;
        Ok(server(&url))
    }

    #[test]
    fn services_are_where_aws_names_them() {
        for (region, service, expected) in [
            (
                "eu-central-1",
                Service::Ec2,
                "https://ec2.eu-central-1.amazonaws.com",
            ),
            (
                "us-gov-west-1",
                Service::Balancers,
                "https://elasticloadbalancing.us-gov-west-1.amazonaws.com",
            ),
            (
                "cn-north-1",
                Service::Ec2,
                "https://ec2.cn-north-1.amazonaws.com.cn",
            ),
            (
                "eusc-de-east-1",
                Service::Ec2,
                "https://ec2.eusc-de-east-1.amazonaws.eu",
            ),
        ] {
            assert_eq!(endpoint(region, service, &[]).unwrap(), expected);
        }
        for apart in ["us-iso-east-1", "us-isob-east-1", "eu-isoe-west-1"] {
            let err = endpoint(apart, Service::Ec2, &[]).unwrap_err();
            assert!(err.to_string().contains("AWS_ENDPOINT_URL_EC2"), "{err}");
        }
        for text in [
            "",
            "eu",
            "eu-central",
            "EU-CENTRAL-1",
            "eu-central-1.evil.example",
            "eu--1",
            "a-b-c/",
        ] {
            assert!(text.parse::<Region>().is_err(), "{text}");
        }
    }

    #[test]
    fn somebody_can_say_where_they_are_instead() {
        let both = [
            ("AWS_ENDPOINT_URL", "http://127.0.0.1:1"),
            (
                "AWS_ENDPOINT_URL_ELASTIC_LOAD_BALANCING_V2",
                "http://127.0.0.1:2",
            ),
        ];
        let of = |service, variables: &[(&str, &str)]| endpoint("eu-central-1", service, variables);
        assert_eq!(of(Service::Ec2, &both).unwrap(), "http://127.0.0.1:1");
        assert_eq!(of(Service::Balancers, &both).unwrap(), "http://127.0.0.1:2");
        let ignored = [both[0], ("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "true")];
        assert_eq!(
            of(Service::Ec2, &ignored).unwrap(),
            "https://ec2.eu-central-1.amazonaws.com"
        );
        let path = [("AWS_ENDPOINT_URL", "http://127.0.0.1:1/x")];
        assert!(matches!(
            of(Service::Ec2, &path),
            Err(RegionError::EndpointPath { .. })
        ));
        let none = [("AWS_ENDPOINT_URL", "somewhere")];
        assert!(matches!(
            of(Service::Ec2, &none),
            Err(RegionError::Endpoint(_))
        ));
        let fips = [("AWS_USE_FIPS_ENDPOINT", "true")];
        assert!(matches!(
            of(Service::Ec2, &fips),
            Err(RegionError::Kind { .. })
        ));
    }

    #[test]
    fn an_arn_tells_its_region() {
        let text = "arn:aws:elasticloadbalancing:eu-central-1:123456789012:targetgroup/demo-api/0123456789abcdef";
        let arn: Arn = text.parse().unwrap();
        assert_eq!(
            (arn.region().as_str(), arn.as_str()),
            ("eu-central-1", text)
        );
        for text in [
            "",
            "targetgroup/demo",
            "arn:aws:iam::123456789012:role/x",
            "arn:aws:ec2:eu-central-1:1:x",
            "arn:aws:ec2:eu-central-1:123456789012:",
            "arn:aws:ec2:eu-central-1:123456789012:a b",
            "arn:evil:ec2:eu-central-1:123456789012:a",
        ] {
            assert!(text.parse::<Arn>().is_err(), "{text}");
        }
    }
}
