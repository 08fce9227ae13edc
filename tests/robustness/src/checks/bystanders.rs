//! Bystanders are spared: a service keeps its processes and its clients, unless an event of the round excuses that.

use crate::action::Round;
use crate::clients::Answer;
use crate::cluster::Server;
use crate::violation::{Check, Outcome};
use crate::workloads::Service;

pub(crate) fn keep_their_processes(round: &Round, service: &Service) -> Outcome {
    let now = round.world.cluster.servers();
    let mut ended = round
        .servers
        .difference(&now)
        .filter(|server| server.belongs_to(service.name));
    match ended.find(|server| !round.may_restart(service, server.host)) {
        Some(Server { host, .. }) => Err(Check::BystandersAreSpared.broken(
            "restarted",
            service.name,
            format!("its process on h{host} has ended"),
        )),
        None => Ok(()),
    }
}

pub(crate) fn keep_their_clients(round: &Round, service: &Service) -> Outcome {
    let (requests, nodes) = (round.world.requests.lock(), round.world.cluster.nodes());
    let all = requests.get(service.name).into_iter().flatten();
    let refused: Vec<_> = all
        .filter(|request| request.began > round.began && matches!(request.answer, Answer::Refused(_)))
        .filter(|request| !round.may_refuse(service, Some(nodes[request.number % nodes.len()].number)))
        .filter(|request| !round.stall_excuses(request.began, request.ended))
        .collect();
    match refused.first() {
        Some(first) => {
            let (count, after, answer) = (refused.len(), first.began - round.began, &first.answer);
            let detail =
                format!("{count} requests failed, the first after {after:.1?} of the round: {answer:?}");
            Err(Check::BystandersAreSpared.broken("turned-away", service.name, detail))
        }
        None => Ok(()),
    }
}
