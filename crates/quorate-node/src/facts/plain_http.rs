//! Reads a page that a component on this host serves without TLS. Start at [`get`].

use std::io;

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, ToSocketAddrs},
};

/// The body of the page, from the first `bytes_max` bytes of the response. Uses HTTP/1.0, so that the response is not chunked and ends with the
/// connection. The caller sets the time limit.
///
/// # Errors
/// If the connection fails, or the response is not HTTP with status 200.
pub(super) async fn get(
    address: impl ToSocketAddrs,
    path: &str,
    bytes_max: u64,
) -> io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    let request = format!("GET {path} HTTP/1.0\r\nHost: localhost\r\nAccept: text/plain\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut bytes = Vec::new();
    stream.take(bytes_max).read_to_end(&mut bytes).await?;
    body(&String::from_utf8_lossy(&bytes))
}

fn body(response: &str) -> io::Result<String> {
    let invalid = |what: &str| io::Error::new(io::ErrorKind::InvalidData, what.to_owned());
    let (head, body) = response
        .split_once("\r\n\r\n")
        .ok_or_else(|| invalid("the response is not HTTP"))?;
    let status = head.lines().next().unwrap_or_default();
    if !status.starts_with("HTTP/1.") || status.split_whitespace().nth(1) != Some("200") {
        return Err(invalid(status));
    }
    Ok(body.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_status_200_has_a_body() {
        assert_eq!(body("HTTP/1.0 200 OK\r\n\r\n{}").unwrap(), "{}");
        for bad in ["HTTP/1.0 503 x\r\n\r\n", "", "200", "SSH-2.0 200 \r\n\r\n"] {
            assert!(body(bad).is_err(), "{bad}");
        }
    }
}
