use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::error::Error;
use std::{env, io, process};
use zabkeeper_machine::{EntryMeta, Machine};
use zabkeeper_runtime_mio::Node;
use zabkeeper_runtime_mio::config::ServerOptions;

#[derive(Clone, Default, Debug, PartialEq, Serialize, Deserialize)]
struct Seats {
    owners: HashMap<u32, String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Command {
    Book(u32, String),
    Cancel(u32),
}

impl Machine for Seats {
    const NAME: &'static str = "seats";
    type Command = Command;
    type Response = bool;

    fn apply(&mut self, _: EntryMeta, command: Command) -> bool {
        match command {
            Command::Book(seat, _) if self.owners.contains_key(&seat) => false,
            Command::Book(seat, name) => self.owners.insert(seat, name).is_none(),
            Command::Cancel(seat) => self.owners.remove(&seat).is_some(),
        }
    }
}

fn main() {
    env_logger::init_from_env(env_logger::Env::new().default_filter_or("info"));
    if let Err(error) = serve() {
        eprintln!("{error}");
        process::exit(1);
    }
}

fn serve() -> Result<(), Box<dyn Error>> {
    let path = env::args().nth(1).ok_or("usage: seats CONFIG")?;
    let node = Node::<Seats>::start(ServerOptions::load(path.as_ref())?)?;
    let seats = node.handle();
    for line in io::stdin().lines() {
        let line = line?;
        let words: Vec<&str> = line.split_whitespace().collect();
        let result = match (words.get(1).and_then(|seat| seat.parse().ok()), &words[..]) {
            (Some(seat), ["book", _, name]) => {
                seats.propose(Command::Book(seat, name.to_string())).wait().map(|it| it.to_string())
            }
            (Some(seat), ["cancel", _]) => {
                seats.propose(Command::Cancel(seat)).wait().map(|it| it.to_string())
            }
            (Some(seat), ["owner", _]) => {
                seats.read(move |seats| format!("{:?}", seats.owners.get(&seat))).wait()
            }
            (_, ["stop"]) => return Ok(()),
            _ => Ok("type book SEAT NAME, cancel SEAT, owner SEAT or stop".to_owned()),
        };
        println!("{line}: {}", result.unwrap_or_else(|error| error.to_string()));
    }
    Err(node.wait().to_string().into())
}

#[test]
fn seats_survive_faults() {
    zabkeeper_sim::Simulation::<Seats>::new(|rng, _seats| {
        let seat = rng.below(9) as u32;
        match rng.below(3) {
            0 => Command::Cancel(seat),
            _ => Command::Book(seat, format!("guest{}", rng.below(100))),
        }
    })
    .invariant(|seats| seats.owners.len() <= 9)
    .run(0..10);
}
