//! Turns samples into results: one row for each pair of a measured quantity and a rival, which is
//! the baseline.

use super::round::{Sample, Workload};
use super::{mesos, mezzo, nomad};
use crate::conditions::Conditions;
use crate::result::{Baseline, Measurement, median};

/// The samples of each system, in the order of the rounds.
#[derive(Default)]
pub struct Samples {
    pub mezzo: Vec<Sample>,
    pub mesos: Vec<Sample>,
    pub nomad: Vec<Sample>,
}

struct Figure {
    /// Names of the two results for this figure: the comparison with Mesos, and the comparison with
    /// Nomad.
    names: [&'static str; 2],
    unit: &'static str,
    value: fn(&Sample) -> f64,
    description: String,
}

fn figures(workload: &Workload) -> [Figure; 5] {
    let Workload { long_tasks, short_tasks, .. } = workload;
    [
        Figure {
            names: ["rivals/first-task-mesos", "rivals/first-task-nomad"],
            unit: "ms",
            value: |sample| sample.first_task_ms,
            description: "from starting the daemons until the first task runs".to_owned(),
        },
        Figure {
            names: ["rivals/latency-mesos", "rivals/latency-nomad"],
            unit: "ms",
            value: |sample| sample.latency_ms,
            description: format!(
                "from submitting a task until it runs, median of {long_tasks} tasks per round"
            ),
        },
        Figure {
            names: ["rivals/throughput-mesos", "rivals/throughput-nomad"],
            unit: "tasks/s",
            value: |sample| sample.tasks_per_second,
            description: format!(
                "start rate, timed from submitting {short_tasks} short tasks until all have started"
            ),
        },
        Figure {
            names: ["rivals/memory-idle-mesos", "rivals/memory-idle-nomad"],
            unit: "MiB",
            value: |sample| sample.idle_mib,
            description: "memory (PSS) of the idle daemons".to_owned(),
        },
        Figure {
            names: ["rivals/memory-per-task-mesos", "rivals/memory-per-task-nomad"],
            unit: "KiB",
            value: |sample| sample.per_task_kib,
            description: format!(
                "memory (PSS) that each task adds to daemons and helper processes, mean of \
                 {long_tasks} tasks"
            ),
        },
    ]
}

/// Compares Mezzo with each rival.
pub fn compare(
    samples: &Samples,
    workload: &Workload,
    conditions: &Conditions,
) -> Vec<Measurement> {
    let rivals = [(&samples.mesos, mesos::SETUP), (&samples.nomad, nomad::SETUP)];
    let mut rows = Vec::new();
    for Figure { names, unit, value, description } in figures(workload) {
        let mezzo_values = Vec::from_iter(samples.mezzo.iter().map(value));
        for (name, (rival, setup)) in names.into_iter().zip(rivals) {
            let rival_values = Vec::from_iter(rival.iter().map(value));
            rows.push(Measurement {
                name,
                value: median(&mezzo_values),
                unit,
                goal: None,
                baseline: Some(Baseline::paired(&mezzo_values, &rival_values)),
                conditions: conditions.clone(),
                note: format!(
                    "{description}; median of {} rounds; {}; {setup}",
                    mezzo_values.len(),
                    mezzo::SETUP
                ),
            });
        }
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_row_has_its_own_rival_as_baseline() {
        let rounds = |latencies: [f64; 3]| {
            Vec::from(latencies.map(|latency_ms| Sample { latency_ms, ..Sample::default() }))
        };
        let samples = Samples {
            mezzo: rounds([1.0, 9.0, 2.0]),
            mesos: rounds([2.0, 18.0, 4.0]),
            nomad: rounds([4.0, 36.0, 8.0]),
        };
        let conditions = Conditions { class: "normal".to_owned(), load: 0.0 };

        let rows = compare(&samples, &Workload::FULL, &conditions);
        for (name, setup, expected) in [
            ("rivals/latency-mesos", mesos::SETUP, (2.0, 4.0, 0.5)),
            ("rivals/latency-nomad", nomad::SETUP, (2.0, 8.0, 0.25)),
        ] {
            let row = rows.iter().find(|row| row.name == name).unwrap();
            let baseline = row.baseline.as_ref().unwrap();
            assert_eq!((row.value, baseline.value, baseline.ratio), expected);
            assert!(row.note.ends_with(setup), "{}", row.note);
        }
    }
}
