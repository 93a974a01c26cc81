//! Finds out whether a registry withholds an image from a client without credentials. Start at [`is_required`].
//!
//! Many registries answer 401 for public images too. They name a server that issues anonymous tokens, and only the response to a request with such a
//! token is conclusive.

use std::time::Duration;

use http::{
    Request, StatusCode,
    header::{ACCEPT, AUTHORIZATION, WWW_AUTHENTICATE},
};
use quorate_http::{Answer, Http};
use serde_json::Value;

use super::MANIFESTS;

/// Time limit for each of the two requests.
const WITHIN: Duration = Duration::from_secs(5);

/// Whether an anonymous pull from `url` is refused, after the response `first`. `None`: unknown.
pub(super) async fn is_required(http: &Http, url: &str, first: &Answer) -> Option<bool> {
    let challenge = first.headers().get(WWW_AUTHENTICATE)?.to_str().ok()?;
    let (scheme, parameters) = challenge.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("bearer") {
        return scheme.eq_ignore_ascii_case("basic").then_some(true);
    }
    let issuer = quorate_http::address(&token_url(parameters)?).ok()?;
    let request = Request::get(issuer).body(Vec::new().into()).ok()?;
    let issued = http.ask(request, WITHIN, WITHIN).await.ok()?;
    if is_denied(&issued) {
        return Some(true);
    }
    let body: Value = serde_json::from_slice(issued.body()).ok()?;
    let token = body["token"].as_str().or(body["access_token"].as_str())?;
    let request = Request::head(url)
        .header(ACCEPT, MANIFESTS)
        .header(AUTHORIZATION, format!("Bearer {token}"));
    let request = request.body(Vec::new().into()).ok()?;
    let answer = http.ask(request, WITHIN, WITHIN).await.ok()?;
    Some(is_denied(&answer) || answer.status() == StatusCode::NOT_FOUND)
}

fn is_denied(answer: &Answer) -> bool {
    [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&answer.status())
}

/// The URL for a token, from `realm="…",service="…",scope="…"`.
fn token_url(parameters: &str) -> Option<String> {
    let value = |name: &str| {
        let (_, rest) = parameters.split_once(&format!("{name}=\""))?;
        rest.split_once('"').map(|(value, _)| value)
    };
    let encoded = |text: &str| -> String {
        let byte = |byte: u8| match byte.is_ascii_alphanumeric() || b"-._:/".contains(&byte) {
            true => char::from(byte).to_string(),
            false => format!("%{byte:02X}"),
        };
        text.bytes().map(byte).collect()
    };
    let realm = value("realm").filter(|realm| !realm.contains('?'))?;
    let (service, scope) = (encoded(value("service")?), encoded(value("scope")?));
    Some(format!("{realm}?service={service}&scope={scope}"))
}
