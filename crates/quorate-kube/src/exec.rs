//! Runs a command in a pod, over a WebSocket on which the client sends nothing. Start at [`Client::exec`].

use std::time::Duration;

use http::{HeaderValue, StatusCode, header};
use hyper_util::rt::TokioIo;
use tokio::io::AsyncReadExt as _;

use crate::{Client, KubeError, Phase, Request, api::with_query, connect::PhaseTracker};

/// Limit for the output, in bytes.
const OUTPUT_BYTES_MAX: u64 = 64 << 10;

/// The stream with the command's result, as a `Status`.
const RESULT: u8 = 3;

impl Client {
    /// Runs a command with little output in the only container of the pod at `path`, and returns its `Status`.
    ///
    /// # Errors
    /// If the command cannot be started, or the connection ends without a result.
    pub async fn exec(
        &self,
        path: &str,
        command: &[&str],
        within: Duration,
    ) -> Result<serde_json::Value, KubeError> {
        let mut query = Vec::from_iter(command.iter().map(|word| ("command", *word)));
        query.push(("stdout", "true"));
        let (inner, progress) = (self.inner(), PhaseTracker::default());
        let mut request =
            inner.prepare(&Request::get(with_query(&format!("{path}/exec"), &query)))?;
        let host = HeaderValue::try_from(&inner.target.authority).ok();
        request
            .headers_mut()
            .extend(host.map(|host| (header::HOST, host)));
        for (name, value) in [
            // The kubelet gets the same headers, and refuses a request for JSON.
            (header::ACCEPT, "*/*"),
            (header::CONNECTION, "Upgrade"),
            (header::UPGRADE, "websocket"),
            (header::SEC_WEBSOCKET_VERSION, "13"),
            // It only keeps caches from answering, and TLS does that already.
            (header::SEC_WEBSOCKET_KEY, "cXVvcmF0ZSBjaGVjayAxNg=="),
            (header::SEC_WEBSOCKET_PROTOCOL, "v4.channel.k8s.io"),
        ] {
            request
                .headers_mut()
                .insert(name, HeaderValue::from_static(value));
        }
        *request.uri_mut() = request
            .uri()
            .path_and_query()
            .cloned()
            .map(Into::into)
            .unwrap_or_default();
        let broken = |source| inner.target.broken(true, source);
        let call = async {
            let mut sender = inner.target.open_upgradable().await?;
            progress.enter(Phase::Answer);
            let answer = sender.send_request(request).await.map_err(broken)?;
            if answer.status() != StatusCode::SWITCHING_PROTOCOLS {
                let answer = inner.read(answer, OUTPUT_BYTES_MAX as usize).await?;
                return Err(KubeError::status(answer.status.as_u16(), &answer.body));
            }
            let stream = TokioIo::new(hyper::upgrade::on(answer).await.map_err(broken)?);
            let (mut stream, mut bytes) = (stream.take(OUTPUT_BYTES_MAX), Vec::new());
            loop {
                let length = stream.read_buf(&mut bytes).await.unwrap_or(0);
                match result(&bytes) {
                    Some(status) => return Ok(status),
                    None if length == 0 => {
                        return Err(self.not_json("the command's stream ended without a result"));
                    }
                    None => {}
                }
            }
        };
        inner.limit(within, &progress, call).await
    }
}

/// The result in the frames so far. Each has two bytes with its kind and length, perhaps a longer length, the number of its stream, and data.
fn result(mut bytes: &[u8]) -> Option<serde_json::Value> {
    loop {
        let (length, rest) = match bytes {
            [_, 126, high, low, rest @ ..] => {
                (usize::from(u16::from_be_bytes([*high, *low])), rest)
            }
            [_, length @ ..126, rest @ ..] => (usize::from(*length), rest),
            _ => return None,
        };
        let (frame, rest) = rest.split_at_checked(length)?;
        if let [RESULT, status @ ..] = frame
            && !status.is_empty()
        {
            return serde_json::from_slice(status).ok();
        }
        bytes = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_result_is_found_once_its_frame_is_complete() {
        let status = br#"{"status":"Success"}"#;
        let frames = [
            &[0x82, 1, 1, 0x82, 1, RESULT, 0x82, 126, 0, 130, 1][..],
            &[b'x'; 129],
            &[0x82, 21, RESULT],
            status,
        ]
        .concat();
        assert_eq!(result(&frames).unwrap()["status"], "Success");
        assert!((0..frames.len()).all(|end| result(&frames[..end]).is_none()));
    }
}
