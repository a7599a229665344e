//! A user's implementation of a server trait survives new methods.

use std::task::{Context, Poll, Waker};

use conclave_proto::v1::aws_server::Aws;
use conclave_proto::v1::kms_server::Kms;
use conclave_proto::v1::{AwsRequest, AwsResponse};
use tonic::{Code, Request, Response, Status};

struct Mock;

impl Kms for Mock {}

/// The whole trait of version 0.3.
#[tonic::async_trait]
impl Aws for Mock {
    async fn call(&self, _: Request<AwsRequest>) -> Result<Response<AwsResponse>, Status> {
        Err(Status::not_found("mock"))
    }
}

fn code<T>(mut call: impl Future<Output = Result<T, Status>> + Unpin) -> Code {
    match std::pin::Pin::new(&mut call).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(Err(status)) => status.code(),
        _ => panic!("the mock fails at once"),
    }
}

#[test]
fn a_method_that_a_server_omits_answers_unimplemented() {
    assert_eq!(code(Mock.call(Request::new(Default::default()))), Code::NotFound);
    assert_eq!(code(Mock.call_joined(Request::new(Default::default()))), Code::Unimplemented);
    assert_eq!(code(Mock.search_keys(Request::new(Default::default()))), Code::Unimplemented);
}
