//! One path for the calls of all services that have no streams.
//!
//! tonic's stubs compile its whole request path again for every method. These stubs hand tonic bytes to decode and a boxed
//! message to encode, so the path is compiled once, and a method adds only its own encoder and decoder. `build.rs` invokes
//! [`service`] for each such service.

use std::convert::Infallible;

use bytes::{Buf, Bytes};
use prost::Message;
use tonic::body::Body;
use tonic::client::{Grpc, GrpcService};
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::{BoxFuture, StdError, http};
use tonic::server::UnaryService;
use tonic::{Request, Response, Status};

use crate::codec;

/// A message of any type.
pub(crate) trait Outgoing: Send + Sync {
    fn write(&self, buffer: &mut EncodeBuf<'_>) -> Result<(), Status>;
}

impl<M: Message> Outgoing for M {
    fn write(&self, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        codec::encode(self, buffer)
    }
}

pub(crate) fn erase(message: impl Message + 'static) -> Box<dyn Outgoing> {
    Box::new(message)
}

/// Takes the bytes out of a request or response, so that they are freed with the call.
pub(crate) fn decode<M: Message + Default + 'static>(bytes: &mut Bytes) -> Result<M, Status> {
    codec::check_length(bytes.len(), codec::length_max::<M>())?;
    M::decode(std::mem::take(bytes)).map_err(|error| Status::internal(error.to_string()))
}

struct ErasedCodec;

impl Codec for ErasedCodec {
    type Encode = Box<dyn Outgoing>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for ErasedCodec {
    type Item = Box<dyn Outgoing>;
    type Error = Status;

    fn encode(&mut self, message: Self::Item, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        (*message).write(buffer)
    }

    fn buffer_settings(&self) -> BufferSettings {
        codec::buffers()
    }
}

impl Decoder for ErasedCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }

    fn buffer_settings(&self) -> BufferSettings {
        codec::buffers()
    }
}

pub(crate) async fn call<T>(
    grpc: &mut Grpc<T>,
    path: &'static str,
    request: Request<Box<dyn Outgoing>>,
) -> Result<Response<Bytes>, Status>
where
    T: GrpcService<Body>,
    T::ResponseBody: Send + 'static,
    <T::ResponseBody as tonic::codegen::Body>::Error: Into<StdError>,
{
    grpc.ready()
        .await
        .map_err(|error| Status::unknown(format!("Service was not ready: {}", error.into())))?;
    grpc.unary(request, PathAndQuery::from_static(path), ErasedCodec).await
}

/// A server's limits on the size of a message, in bytes. `None` is tonic's default.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct MessageLimits {
    pub decoding: Option<usize>,
    pub encoding: Option<usize>,
}

pub(crate) type HandlerFuture = BoxFuture<Response<Box<dyn Outgoing>>, Status>;

/// One method of one server.
pub(crate) struct Handler(pub Box<dyn Fn(Request<Bytes>) -> HandlerFuture + Send>);

impl UnaryService<Bytes> for Handler {
    type Response = Box<dyn Outgoing>;
    type Future = HandlerFuture;

    fn call(&mut self, request: Request<Bytes>) -> HandlerFuture {
        (self.0)(request)
    }
}

/// `handler` is `None` for an unknown method.
pub(crate) fn serve(
    handler: Option<Handler>,
    limits: MessageLimits,
    request: http::Request<Body>,
) -> BoxFuture<http::Response<Body>, Infallible> {
    Box::pin(async move {
        let Some(handler) = handler else { return Ok(Status::unimplemented("").into_http()) };
        let mut grpc = tonic::server::Grpc::new(ErasedCodec);
        if let Some(limit) = limits.decoding {
            grpc = grpc.max_decoding_message_size(limit);
        }
        if let Some(limit) = limits.encoding {
            grpc = grpc.max_encoding_message_size(limit);
        }
        Ok(grpc.unary(handler, request).await)
    })
}

/// Defines a service's client, trait and server, with the names that tonic would give them.
macro_rules! service {
    (
        $(#[$doc:meta])*
        $service:ident = $name:literal, $client_module:ident::$client:ident, $server_module:ident::$server:ident;
        $($(#[$method_doc:meta])* $method:ident = $path:literal, $request:ident -> $response:ident;)*
    ) => {
        pub mod $client_module {
            use tonic::codegen::{Body, Bytes, CompressionEncoding, InterceptedService, StdError, http};
            use tonic::transport::{Channel, Endpoint};
            use tonic::{IntoRequest, Response, Status};
            use $crate::unary;

            $(#[$doc])*
            #[derive(Debug, Clone)]
            pub struct $client<T>(tonic::client::Grpc<T>);

            impl $client<Channel> {
                pub async fn connect<D>(address: D) -> Result<Self, tonic::transport::Error>
                where
                    D: TryInto<Endpoint>,
                    D::Error: Into<StdError>,
                {
                    Ok(Self::new(Endpoint::new(address)?.connect().await?))
                }
            }

            impl<T> $client<T> {
                pub fn new(channel: T) -> Self {
                    Self(tonic::client::Grpc::new(channel))
                }

                pub fn with_origin(channel: T, origin: http::Uri) -> Self {
                    Self(tonic::client::Grpc::with_origin(channel, origin))
                }

                pub fn with_interceptor<F>(channel: T, interceptor: F) -> $client<InterceptedService<T, F>> {
                    $client::new(InterceptedService::new(channel, interceptor))
                }

                #[must_use]
                pub fn send_compressed(self, encoding: CompressionEncoding) -> Self {
                    Self(self.0.send_compressed(encoding))
                }

                #[must_use]
                pub fn accept_compressed(self, encoding: CompressionEncoding) -> Self {
                    Self(self.0.accept_compressed(encoding))
                }

                #[must_use]
                pub fn max_decoding_message_size(self, limit: usize) -> Self {
                    Self(self.0.max_decoding_message_size(limit))
                }

                #[must_use]
                pub fn max_encoding_message_size(self, limit: usize) -> Self {
                    Self(self.0.max_encoding_message_size(limit))
                }
            }

            impl<T> $client<T>
            where
                T: tonic::client::GrpcService<tonic::body::Body>,
                T::ResponseBody: Body<Data = Bytes> + Send + 'static,
                <T::ResponseBody as Body>::Error: Into<StdError> + Send,
            {
                $(
                    $(#[$method_doc])*
                    pub async fn $method(
                        &mut self,
                        request: impl IntoRequest<super::$request>,
                    ) -> Result<Response<super::$response>, Status> {
                        let request = request.into_request().map(unary::erase);
                        let mut response = unary::call(&mut self.0, $path, request).await?;
                        let message = unary::decode(response.get_mut())?;
                        Ok(response.map(|_| message))
                    }
                )*
            }
        }

        pub mod $server_module {
            use std::convert::Infallible;
            use std::sync::Arc;
            use std::task::{Context, Poll};

            use tonic::body::Body;
            use tonic::codegen::{BoxFuture, InterceptedService, http};
            use tonic::{Request, Response, Status};
            use $crate::unary::{self, Handler, MessageLimits};

            pub const SERVICE_NAME: &str = $name;

            #[tonic::async_trait]
            pub trait $service: Send + Sync + 'static {
                $(
                    $(#[$method_doc])*
                    async fn $method(&self, request: Request<super::$request>) -> Result<Response<super::$response>, Status>;
                )*
            }

            $(#[$doc])*
            #[derive(Debug)]
            pub struct $server<T> {
                service: Arc<T>,
                limits: MessageLimits,
            }

            impl<T> $server<T> {
                pub fn new(service: T) -> Self {
                    Self { service: Arc::new(service), limits: MessageLimits::default() }
                }

                pub fn with_interceptor<F>(service: T, interceptor: F) -> InterceptedService<Self, F> {
                    InterceptedService::new(Self::new(service), interceptor)
                }

                #[must_use]
                pub fn max_decoding_message_size(mut self, limit: usize) -> Self {
                    self.limits.decoding = Some(limit);
                    self
                }

                #[must_use]
                pub fn max_encoding_message_size(mut self, limit: usize) -> Self {
                    self.limits.encoding = Some(limit);
                    self
                }
            }

            impl<T> Clone for $server<T> {
                fn clone(&self) -> Self {
                    Self { service: self.service.clone(), limits: self.limits }
                }
            }

            impl<T> tonic::server::NamedService for $server<T> {
                const NAME: &'static str = SERVICE_NAME;
            }

            impl<T: $service> tonic::codegen::Service<http::Request<Body>> for $server<T> {
                type Response = http::Response<Body>;
                type Error = Infallible;
                type Future = BoxFuture<Self::Response, Infallible>;

                fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
                    Poll::Ready(Ok(()))
                }

                fn call(&mut self, request: http::Request<Body>) -> Self::Future {
                    let service = self.service.clone();
                    let handler = match request.uri().path() {
                        $($path => Some(Handler(Box::new(move |mut request| {
                            let service = service.clone();
                            Box::pin(async move {
                                let message = unary::decode(request.get_mut())?;
                                Ok(service.$method(request.map(|_| message)).await?.map(unary::erase))
                            })
                        }))),)*
                        _ => None,
                    };
                    unary::serve(handler, self.limits, request)
                }
            }
        }
    };
}

pub(crate) use service;

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use tonic::Code;

    use super::*;
    use crate::v1::diagnostics_client::DiagnosticsClient;
    use crate::v1::diagnostics_server::{Diagnostics, DiagnosticsServer};
    use crate::v1::{ReadDiagnosticsRequest, ReadDiagnosticsResponse};

    const PATH: &str = "/vltava.v1.Diagnostics/ReadDiagnostics";
    const REQUEST: ReadDiagnosticsRequest = ReadDiagnosticsRequest { part: 3, node: None };

    /// Responds with the request's part, and with its metadata.
    struct Echo;

    #[tonic::async_trait]
    impl Diagnostics for Echo {
        async fn read_diagnostics(
            &self,
            request: Request<ReadDiagnosticsRequest>,
        ) -> Result<Response<ReadDiagnosticsResponse>, Status> {
            let (metadata, extensions, request) = request.into_parts();
            let response = ReadDiagnosticsResponse { node_id: 1, text: request.part.to_string() };
            Ok(Response::from_parts(metadata, response, extensions))
        }
    }

    /// A client whose channel is the server itself never waits.
    fn finish<T>(future: impl Future<Output = T>) -> T {
        match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => result,
            Poll::Pending => panic!("the call waits"),
        }
    }

    fn code_of(server: DiagnosticsServer<Echo>, path: &'static str, message: impl Message + 'static) -> Code {
        let result = finish(call(&mut Grpc::new(server), path, Request::new(erase(message))));
        result.map_or_else(|status| status.code(), |_| Code::Ok)
    }

    #[test]
    fn a_call_carries_its_messages_and_metadata() {
        let mut request = Request::new(REQUEST);
        request.metadata_mut().insert("token", 7.into());
        let response =
            finish(DiagnosticsClient::new(DiagnosticsServer::new(Echo)).read_diagnostics(request)).unwrap();
        assert_eq!(response.metadata().get("token").unwrap(), "7");
        assert_eq!(response.get_ref().text, "3");
    }

    #[test]
    fn a_server_refuses_what_tonics_stubs_refuse() {
        let server = || DiagnosticsServer::new(Echo);
        assert_eq!(code_of(server(), PATH, REQUEST), Code::Ok);
        assert_eq!(code_of(server(), "/vltava.v1.Diagnostics/Other", REQUEST), Code::Unimplemented);
        assert_eq!(code_of(server(), PATH, "a string where a number belongs".to_owned()), Code::Internal);
        assert_eq!(code_of(server().max_decoding_message_size(1), PATH, REQUEST), Code::OutOfRange);
        assert_eq!(code_of(server().max_encoding_message_size(1), PATH, REQUEST), Code::OutOfRange);
    }
}
