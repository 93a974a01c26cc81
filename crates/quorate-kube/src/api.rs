//! Calls of the Kubernetes API: get, list, create, replace, patch, delete, and `/readyz`.

use std::fmt::Write as _;
use std::time::Duration;

use http::Method;
use serde_json::Value;

use crate::client::{ANSWER_BYTES_MAX, Client, Content, Request, Response};
use crate::{FieldManager, KubeError};

/// The page size of a list, in objects. kubectl uses the same.
const PAGE: usize = 500;

/// The longest health report that is accepted, in bytes. `/readyz?verbose` returns about 3 KiB.
const READYZ_BYTES_MAX: usize = 64 << 10;

/// The type of a patch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PatchKind<'a> {
    /// RFC 6902: a list of operations.
    Json,
    /// RFC 7386: fields to set, `null` to remove.
    Merge,
    /// Kubernetes' strategic merge patch, which merges lists by key.
    Strategic,
    /// Server-side apply: the object has the fields that the manager wants to own.
    Apply(FieldManager<'a>),
}

/// The objects of one kind.
#[derive(Debug, Clone, PartialEq)]
pub struct List {
    /// The objects. As in the API's response, they have no `kind` and `apiVersion`.
    pub items: Vec<Value>,
    /// The version from which to start a watch that misses no change.
    pub resource_version: String,
}

/// What to list, and the limits for each page.
#[derive(Debug, Clone, Copy)]
pub struct Listing<'a> {
    /// The path of a resource type. May contain a query.
    pub path: &'a str,
    /// How much of each object to return.
    pub content: Content,
    /// The longest page that is accepted, in bytes.
    pub page_bytes_max: usize,
    /// The number of objects in the first page, before their size is known. The server builds a page completely, even if it is then too long.
    pub first_page: usize,
    /// The time limit for one page. It detects a server that does not respond, even if the whole list may take long.
    pub page_within: Duration,
    /// The time limit for all pages together.
    pub within: Duration,
}

impl<'a> Listing<'a> {
    /// Returns whole objects, in pages of up to 32 MiB.
    pub fn of(path: &'a str, within: Duration) -> Self {
        Self {
            path,
            content: Content::Whole,
            page_bytes_max: ANSWER_BYTES_MAX,
            first_page: PAGE,
            page_within: within,
            within,
        }
    }
}

/// The response of `/readyz`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Readyz {
    /// The HTTP status code: 200 if ready, 500 if a check fails, 401 or 403 if the server refuses anonymous requests.
    pub status: u16,
    /// The report, at most 64 KiB, as received. Escape it before printing.
    pub body: String,
}

impl Readyz {
    /// Whether the server is ready.
    pub fn is_ready(&self) -> bool {
        self.status == 200
    }
}

impl Client {
    /// Reads one object, or any other JSON, by its path, such as `/api/v1/namespaces/kube-system/configmaps/kubeadm-config`.
    ///
    /// # Errors
    /// See [`KubeError`].
    pub async fn get(&self, path: &str, within: Duration) -> Result<Value, KubeError> {
        self.call(Request::get(path), within).await
    }

    /// Reads all objects under a path, page by page. `within` limits the time for all pages together. The path may contain a query.
    ///
    /// # Errors
    /// See [`KubeError`]. [`KubeError::is_too_old`] if the pages took so long that the server has discarded the list's version.
    pub async fn list(&self, path: &str, within: Duration) -> Result<List, KubeError> {
        let mut items = Vec::new();
        let resource_version = self
            .each(Listing::of(path, within), |item| items.push(item))
            .await?;
        Ok(List {
            items,
            resource_version,
        })
    }

    /// Reads all objects of a listing and passes each to `visit`, so that only one page is in memory at a time. Returns the `resourceVersion` from
    /// which to start a watch that misses no change.
    ///
    /// A page has as many objects as kubectl requests, or fewer if they are large, because the server limits pages by number and not by size.
    ///
    /// # Errors
    /// As [`Self::list`].
    pub async fn each(
        &self,
        listing: Listing<'_>,
        mut visit: impl FnMut(Value),
    ) -> Result<String, KubeError> {
        let deadline = tokio::time::Instant::now() + listing.within;
        let mut limit = listing.first_page.clamp(1, PAGE);
        let mut token = String::new();
        loop {
            let mut path = with_query(listing.path, &[("limit", &limit.to_string())]);
            if !token.is_empty() {
                path = with_query(&path, &[("continue", &token)]);
            }
            let request = Request {
                answer_bytes_max: listing.page_bytes_max,
                content: listing.content,
                ..Request::get(path)
            };
            let left = deadline.saturating_duration_since(tokio::time::Instant::now());
            let answer = match self.raw(request, left.min(listing.page_within)).await {
                // Request the same page again with fewer objects.
                Err(KubeError::TooLarge { .. }) if limit > 1 => {
                    limit = (limit / 4).max(1);
                    continue;
                }
                answer => answer?,
            };
            let bytes = answer.body.len();
            let mut page = self.json(&answer)?;
            let Some(Value::Array(items)) = page.get_mut("items").map(Value::take) else {
                return Err(self.not_json("there is no `items`"));
            };
            if let Some(each) = bytes.checked_div(items.len()) {
                // Aim at half of the size limit, because the next objects may be larger.
                limit = (listing.page_bytes_max / 2 / each.max(1)).clamp(1, PAGE);
            }
            items.into_iter().for_each(&mut visit);
            let metadata = &page["metadata"];
            match metadata["continue"].as_str().filter(|t| !t.is_empty()) {
                Some(next) => token = next.to_owned(),
                None => {
                    let version = metadata["resourceVersion"].as_str();
                    return Ok(version.unwrap_or_default().to_owned());
                }
            }
        }
    }

    /// Creates an object. `path` is that of its resource type and namespace. Returns the object as stored.
    ///
    /// # Errors
    /// See [`KubeError`], especially [`KubeError::definitely_not_applied`].
    pub async fn create(
        &self,
        path: &str,
        object: &Value,
        within: Duration,
    ) -> Result<Value, KubeError> {
        self.call(
            write(Method::POST, path, "application/json", object),
            within,
        )
        .await
    }

    /// Replaces an object. If `object` has a `resourceVersion`, the call succeeds only if the stored object still has the same one. Returns the
    /// object as stored.
    ///
    /// # Errors
    /// See [`KubeError`], especially [`KubeError::definitely_not_applied`].
    pub async fn replace(
        &self,
        path: &str,
        object: &Value,
        within: Duration,
    ) -> Result<Value, KubeError> {
        self.call(write(Method::PUT, path, "application/json", object), within)
            .await
    }

    /// Changes parts of an object. Returns the object as stored.
    ///
    /// # Errors
    /// See [`KubeError`], especially [`KubeError::definitely_not_applied`].
    pub async fn patch(
        &self,
        path: &str,
        kind: PatchKind<'_>,
        patch: &Value,
        within: Duration,
    ) -> Result<Value, KubeError> {
        let request = match kind {
            PatchKind::Json => write(Method::PATCH, path, "application/json-patch+json", patch),
            PatchKind::Merge => write(Method::PATCH, path, "application/merge-patch+json", patch),
            PatchKind::Strategic => write(
                Method::PATCH,
                path,
                "application/strategic-merge-patch+json",
                patch,
            ),
            PatchKind::Apply(manager) => {
                let force = if manager.force { "true" } else { "false" };
                let path = with_query(path, &[("fieldManager", manager.name), ("force", force)]);
                write(Method::PATCH, &path, "application/apply-patch+yaml", patch)
            }
        };
        self.call(request, within).await
    }

    /// Deletes an object. Returns the object if finalizers or a grace period delay the deletion, otherwise a `Status`.
    ///
    /// # Errors
    /// See [`KubeError`], especially [`KubeError::definitely_not_applied`].
    pub async fn delete(&self, path: &str, within: Duration) -> Result<Value, KubeError> {
        self.call(
            Request {
                method: Method::DELETE,
                ..Request::get(path)
            },
            within,
        )
        .await
    }

    /// Reads `/readyz`. Needs no credentials: see [`crate::Kubeconfig::anonymous`].
    ///
    /// # Errors
    /// Only if there is no response. A response that reports "not ready" is a result.
    pub async fn readyz(&self, within: Duration) -> Result<Readyz, KubeError> {
        let request = Request {
            answer_bytes_max: READYZ_BYTES_MAX,
            ..Request::get("/readyz?verbose")
        };
        let answer = self.raw(request, within).await?;
        Ok(Readyz {
            status: answer.status.as_u16(),
            body: String::from_utf8_lossy(&answer.body).into_owned(),
        })
    }

    async fn call(&self, request: Request, within: Duration) -> Result<Value, KubeError> {
        let answer = self.raw(request, within).await?;
        self.json(&answer)
    }

    fn json(&self, answer: &Response) -> Result<Value, KubeError> {
        if !answer.status.is_success() {
            return Err(KubeError::status(answer.status.as_u16(), &answer.body));
        }
        serde_json::from_slice(&answer.body).map_err(|err| self.not_json(&err.to_string()))
    }

    pub(crate) fn not_json(&self, why: &str) -> KubeError {
        KubeError::NotJson {
            peer: self.inner().target.peer(),
            why: quorate_base::escape::value(why, 200),
        }
    }
}

fn write(method: Method, path: &str, content_type: &'static str, body: &Value) -> Request {
    Request {
        method,
        path: path.to_owned(),
        content_type: Some(content_type),
        body: body.to_string().into_bytes(),
        answer_bytes_max: ANSWER_BYTES_MAX,
        content: Content::Whole,
    }
}

/// Adds parameters to the path's query, with percent-encoded values.
pub(crate) fn with_query(path: &str, pairs: &[(&str, &str)]) -> String {
    let mut out = path.to_owned();
    for (key, value) in pairs {
        out.push(if out.contains('?') { '&' } else { '?' });
        out.push_str(key);
        out.push('=');
        out.push_str(&encoded(value));
    }
    out
}

/// Percent-encodes everything except letters, digits and `-._~`.
pub(crate) fn encoded(text: &str) -> String {
    let mut out = String::new();
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            out.push(char::from(byte));
        } else {
            write!(out, "%{byte:02X}").expect("writing to a string cannot fail");
        }
    }
    out
}
