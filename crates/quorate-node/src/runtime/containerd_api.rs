//! Calls containerd's gRPC services on its socket. Start at [`call`].

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    pin::Pin,
    task::{Context, Poll},
};

use hyper_util::rt::TokioIo;
use tokio::net::UnixStream;
use tonic::{
    Status,
    codegen::{Service, http},
    metadata::MetadataValue,
    transport::Endpoint,
};

use crate::system::shown;

const LIST_IMAGES: &str = "/containerd.services.images.v1.Images/List";

/// `ListImagesRequest`.
#[derive(Clone, PartialEq, prost::Message)]
struct ListRequest {
    #[prost(string, repeated, tag = "1")]
    filters: Vec<String>,
}

/// `ListImagesResponse`.
#[derive(Clone, PartialEq, prost::Message)]
struct ListResponse {
    #[prost(message, repeated, tag = "1")]
    images: Vec<Named>,
}

/// `Image`, with the field that is used.
#[derive(Clone, PartialEq, prost::Message)]
struct Named {
    #[prost(string, tag = "1")]
    name: String,
}

/// The names of the kubelet's images that match a filter of containerd. This costs a small part of the processor time of `ctr images list`.
pub(crate) async fn image_names(socket: &Path, filter: &str) -> Result<BTreeSet<String>, Status> {
    let filters = vec![filter.to_owned()];
    let response: ListResponse = call(socket, LIST_IMAGES, ListRequest { filters }).await?;
    Ok(response.images.into_iter().map(|one| one.name).collect())
}

/// Sends one request, in the kubelet's namespace. The caller sets the time limit.
pub(crate) async fn call<Q, R>(socket: &Path, method: &'static str, request: Q) -> Result<R, Status>
where
    Q: prost::Message + 'static,
    R: prost::Message + Default + 'static,
{
    let channel = Endpoint::from_static("http://containerd")
        .connect_with_connector(Socket(socket.to_owned()))
        .await
        .map_err(|error| Status::unavailable(shown::chain(&error)))?;
    let mut grpc = tonic::client::Grpc::new(channel);
    grpc.ready()
        .await
        .map_err(|error| Status::unavailable(shown::chain(&error)))?;
    let mut request = tonic::Request::new(request);
    let namespace = MetadataValue::from_static("k8s.io");
    (request.metadata_mut()).insert("containerd-namespace", namespace);
    let codec = tonic_prost::ProstCodec::<Q, R>::default();
    let path = http::uri::PathAndQuery::from_static(method);
    let response = grpc.unary(request, path, codec).await?;
    Ok(response.into_inner())
}

/// Connects to containerd's socket, whatever the requested URI.
#[derive(Clone)]
struct Socket(PathBuf);

impl Service<http::Uri> for Socket {
    type Response = TokioIo<UnixStream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: http::Uri) -> Self::Future {
        let path = self.0.clone();
        Box::pin(async move { Ok(TokioIo::new(UnixStream::connect(path).await?)) })
    }
}
