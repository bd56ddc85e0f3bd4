//! The keys `group.N` and `weight.N` of hierarchical quorums.

use super::properties::Properties;
use super::server::{SERVER_KEY_PREFIX, Server};

/// The comparison tries every subset of the voters.
const MAX_VOTERS: usize = 15;

/// True if the same sets of servers are quorums as without these keys.
pub(super) fn is_simple_majority(file: &Properties) -> bool {
    let with_prefix =
        |prefix: &'static str| file.iter().filter(move |it| it.key.starts_with(prefix));
    let servers = with_prefix(SERVER_KEY_PREFIX).flat_map(|it| Server::parse(it, &mut Vec::new()));
    let voters: Vec<u32> = servers.filter(|it| !it.is_observer).map(|it| it.id).collect();
    if voters.len() <= 1 || voters.len() > MAX_VOTERS {
        return voters.len() <= 1;
    }
    let weight = |id: &u32| file.get(&format!("weight.{id}")).map_or(Ok(1), |it| it.value.parse());
    let Ok(weights) = voters.iter().map(weight).collect::<Result<Vec<u32>, _>>() else {
        return false;
    };
    // A set of voters has a bit for each.
    let all = (1_u32 << voters.len()) - 1;
    let bit = |id: &str| Some(1 << voters.iter().position(|it| Ok(*it) == id.trim().parse())?);
    let to_set = |ids: &str| ids.split(':').filter_map(bit).fold(0, |set, bit: u32| set | bit);
    let weigh = |set: u32| -> u64 {
        let members = (0..).zip(&weights).filter(|(index, _)| set >> index & 1 == 1);
        members.map(|(_, weight)| u64::from(*weight)).sum()
    };
    let mut groups: Vec<u32> = with_prefix("group.").map(|it| to_set(&it.value)).collect();
    if groups.is_empty() {
        groups.push(all);
    }
    groups.retain(|group| weigh(*group) > 0);
    groups.len() <= voters.len()
        && (0..=all).all(|set| {
            let won = groups.iter().filter(|group| weigh(set & **group) * 2 > weigh(**group));
            (won.count() * 2 > groups.len()) == (set.count_ones() as usize * 2 > voters.len())
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_sets_that_are_quorums_matter() {
        for (voters, keys, expected) in [
            (1, "group.1=1\nweight.1=10", true),
            (3, "group.1=1:2:3\nweight.1=1\nweight.9=0\nserver.9=o:1:2:observer", true),
            (3, "group.1=1\ngroup.2=2\ngroup.3=3\nweight.1=10", true),
            (3, "weight.1=2\nweight.2=2\nweight.3=3", true),
            (3, "group.1=1:2:3\nweight.1=10", false),
            (3, "group.1=1:2:3\nweight.1=0", false),
            (3, "weight.1=x", false),
            (9, "group.1=1:2:3\ngroup.2=4:5:6\ngroup.3=7:8:9", false),
        ] {
            let lines: String = (1..=voters).map(|id| format!("server.{id}=h{id}:1:2\n")).collect();
            let file = Properties::parse("f", (lines + keys).as_bytes()).unwrap();
            assert_eq!(is_simple_majority(&file), expected, "{keys}");
        }
    }
}
