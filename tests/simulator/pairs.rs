//! Runs all pairs of operations. `PAIR=text` runs only those with the text in their name.

use simulator::sim::pairs::{Operation, Pair, Shape, Speed, run};

/// Runs each pair at the steps that `choose` picks. It gets the number of the pair, and the last step.
fn check(shape: Shape, choose: impl Fn(u32, u32) -> Vec<u32>) {
    let only = std::env::var("PAIR").unwrap_or_default();
    let (mut number, mut runs, mut failed) = (0, 0, Vec::new());
    for speed in [Speed::SlowStart, Speed::SlowStop] {
        for first in shape.operations() {
            let pair = |second, step| Pair {
                shape,
                speed,
                first,
                second,
                step,
            };
            let (_, last) = run(pair(Operation::Rollback, u32::MAX));
            for second in shape.operations() {
                number += 1;
                for step in choose(number, last) {
                    let name = format!("{shape:?},{speed:?},{first:?},{second:?},{step}.");
                    if !name.contains(&only) {
                        continue;
                    }
                    runs += 1;
                    let (report, _) = run(pair(second, step));
                    let Some(problem) = report.problem else { continue };
                    if failed.is_empty() {
                        println!("{name}\n  {}\n{problem}", report.last.join("\n  "));
                    }
                    failed.push(format!(
                        "PAIR={name} {:.200}",
                        problem.lines().next().unwrap_or_default()
                    ));
                }
            }
        }
    }
    println!("{shape:?}: {runs} runs");
    assert!(failed.is_empty(), "\n{}", failed.join("\n"));
}

macro_rules! shapes {
    ($($name:ident: $shape:ident),*) => {$(
        mod $name {
            #[test]
            fn keeps_the_promises_at_one_step_of_each_pair() {
                // A prime spreads the pairs over the steps.
                super::check(super::Shape::$shape, |number, last| vec![number * 101 % (last + 1)]);
            }

            #[test]
            #[ignore = "takes minutes"]
            fn keeps_the_promises_at_each_step_of_each_pair() {
                super::check(super::Shape::$shape, |_, last| Vec::from_iter(0..=last));
            }
        }
    )*};
}

shapes!(single: Single, several: Several, start_first: StartFirst, members: Members, global: Global);
