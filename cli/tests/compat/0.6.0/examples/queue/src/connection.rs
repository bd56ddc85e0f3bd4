//! The protocol for clients: one line for each request, and one for its answer.

use super::machine::{Command, Job, Queue, Response};
use super::{retry, subscriber};
use std::io;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use zabkeeper_runtime_mio::embedded::NodeHandle;

const MAX_LINE_BYTES: u64 = 1024;
const USAGE: &str = "type push TEXT, take MILLISECONDS, finish JOB ATTEMPT or subscribe";

pub(super) async fn serve(node: NodeHandle<Queue>, stream: TcpStream) -> io::Result<()> {
    let mut client = BufReader::new(stream);
    loop {
        let mut line = String::new();
        (&mut client).take(MAX_LINE_BYTES).read_line(&mut line).await?;
        // The client has left, or its line is too long.
        if !line.ends_with('\n') {
            return Ok(());
        }
        if line.trim() == "subscribe" {
            return subscriber::send_events(&node, &mut client).await;
        }
        let answer = match parse_command(line.trim()) {
            Some(command) => match retry::propose(&node, command).await {
                Ok(response) => format_response(response),
                Err(failure) => failure.to_string(),
            },
            None => USAGE.to_owned(),
        };
        client.write_all(format!("{answer}\n").as_bytes()).await?;
    }
}

fn parse_command(line: &str) -> Option<Command> {
    match line.split_once(' ')? {
        ("push", text) => Some(Command::Push(text.to_owned())),
        ("take", millis) => Some(Command::Take { lease_millis: millis.parse().ok()? }),
        ("finish", arguments) => {
            let (id, attempt) = arguments.split_once(' ')?;
            Some(Command::Finish { id: id.parse().ok()?, attempt: attempt.parse().ok()? })
        }
        _ => None,
    }
}

fn format_response(response: Response) -> String {
    match response {
        Response::Pushed(id) => format!("job {id}"),
        Response::Full => "full".to_owned(),
        Response::Taken(Job { id, text, attempt }) => format!("job {id} attempt {attempt}: {text}"),
        Response::Empty => "empty".to_owned(),
        Response::Done => "done".to_owned(),
        Response::NotLeased => "not leased".to_owned(),
    }
}
