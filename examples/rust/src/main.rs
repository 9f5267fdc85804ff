//! Sends messages from Ann to Bob using only generated stubs, once and in order despite node failures.
//!
//!     cargo run 127.0.0.1:7001 127.0.0.1:7003 127.0.0.1:7005
//!
//! Every call is safe to retry: sends are deduplicated by message ID, and device registration and acknowledgement are
//! idempotent.

use std::cell::Cell;
use std::time::Duration;

use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Response, Status};
use tonic_types::StatusExt;

use v1::SendMessageRequest;
use v1::message::Destination;
use v1::message_service_client::MessageServiceClient;
use v1::session_service_client::SessionServiceClient;
use v1::{AcknowledgeMessagesRequest, ContentType, Message, PullMessagesRequest, RegisterDeviceRequest};

#[allow(dead_code)]
mod v1 {
    tonic::include_proto!("kvraft.v1");
}

const MESSAGES: usize = 300;
const PATIENCE: Duration = Duration::from_secs(3);
const ATTEMPTS_MAX: u32 = 50;
const PAUSE: Duration = Duration::from_millis(100);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let nodes = Nodes::new(std::env::args().skip(1))?;
    let device = RegisterDeviceRequest { user_id: "bob".into(), device_id: "phone".into(), ..Default::default() };
    nodes.call(async |node| SessionServiceClient::new(node).register_device(device.clone()).await).await?;
    tokio::try_join!(write(&nodes, "ann", "bob"), read(&nodes, "bob", "phone"))?;
    Ok(())
}

async fn write(nodes: &Nodes, from: &str, to: &str) -> Result<(), Status> {
    for number in 1..=MESSAGES {
        let message = Message {
            message_id: format!("message-{number}"),
            sender_id: from.into(),
            destination: Some(Destination::UserId(to.into())),
            content_type: ContentType::Text.into(),
            payload: format!("Hello {number}").into(),
            ..Default::default()
        };
        let request = SendMessageRequest { message: Some(message), ..Default::default() };
        let send = async |node| MessageServiceClient::new(node).send_message(request.clone()).await;
        nodes.call(send).await?;
        if number % 100 == 0 {
            let again = nodes.call(send).await?; // simulate a retry after a lost response
            eprintln!("sent again: duplicate = {}", again.duplicate);
        }
    }
    Ok(())
}

async fn read(nodes: &Nodes, user_id: &str, device_id: &str) -> Result<(), Status> {
    let mut last = 0;
    let mut count = 0;
    while count < MESSAGES {
        let next = PullMessagesRequest {
            user_id: user_id.into(),
            device_id: device_id.into(),
            after_seq: last,
            wait: Some(prost_types::Duration { seconds: 1, nanos: 0 }),
            ..Default::default()
        };
        let pulled = nodes.call(async |node| MessageServiceClient::new(node).pull_messages(next.clone()).await).await?;
        for delivery in pulled.deliveries {
            println!("{}", String::from_utf8_lossy(&delivery.message.unwrap_or_default().payload));
            last = delivery.seq;
            count += 1;
        }
        let done = AcknowledgeMessagesRequest {
            user_id: user_id.into(),
            device_id: device_id.into(),
            through_seq: last,
            ..Default::default()
        };
        nodes.call(async |node| MessageServiceClient::new(node).acknowledge_messages(done.clone()).await).await?;
    }
    Ok(())
}

struct Nodes {
    channels: Vec<Channel>,
    used: Cell<usize>,
}

impl Nodes {
    fn new(endpoints: impl Iterator<Item = String>) -> Result<Self, tonic::transport::Error> {
        let connect = |each| Ok(Endpoint::from_shared(format!("http://{each}"))?.timeout(PATIENCE).connect_lazy());
        Ok(Self { channels: endpoints.map(connect).collect::<Result<_, _>>()?, used: Cell::new(0) })
    }

    /// Retries a call on successive nodes until one responds.
    async fn call<A>(&self, ask: impl AsyncFn(Channel) -> Result<Response<A>, Status>) -> Result<A, Status> {
        for attempt in 1.. {
            let used = self.used.get();
            match ask(self.channels[used].clone()).await {
                Ok(answer) => return Ok(answer.into_inner()),
                Err(error) if is_answer(&error) || attempt == ATTEMPTS_MAX => return Err(error),
                Err(_) if self.used.get() == used => self.used.set((used + 1) % self.channels.len()),
                Err(_) => (), // another call has already failed over
            }
            tokio::time::sleep(PAUSE).await;
        }
        unreachable!()
    }
}

/// Returns whether an error is final and should not be retried.
fn is_answer(error: &Status) -> bool {
    error.code() != Code::Unavailable && error.get_details_error_info().is_some()
}
