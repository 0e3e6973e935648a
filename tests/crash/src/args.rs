//! Command line arguments.

/// The usage text.
pub const HELP: &str = "\
cargo xtask crash [--states N] [--trials N] [--log LOG] [--seed N] [--row ROW] [--run N]

  --states N   crash each log in N states (2000)
  --trials N   damage each log N times (500); from 10000 on, every bit of small logs is flipped
  --log LOG    partition, wal, sled, both (wal and sled), all (all)
  --seed N     the random seed (1)
  --row ROW    only the rows of the table whose names begin with ROW
  --run N      only run N of the partition rows, with a trace of its calls";

pub struct Args {
    pub states: u64,
    pub trials: u64,
    pub seed: u64,
    logs: &'static [&'static str],
    row: String,
    pub run: Option<u64>,
}

impl Args {
    pub fn parse(mut words: impl Iterator<Item = String>) -> Result<Self, String> {
        let logs = &["partition", "wal", "sled"];
        let mut args = Self { states: 2_000, trials: 500, seed: 1, logs, row: String::new(), run: None };
        while let Some(word) = words.next() {
            if word == "--help" {
                return Err(String::new());
            }
            let value = words.next().ok_or_else(|| format!("{word} needs a value"))?;
            let number = || value.parse().map_err(|_| format!("`{value}` is not a number"));
            match word.as_str() {
                "--states" => args.states = number()?,
                "--trials" => args.trials = number()?,
                "--seed" => args.seed = number()?,
                "--run" => args.run = Some(number()?),
                "--row" => args.row = value,
                "--log" => {
                    args.logs = match value.as_str() {
                        "partition" => &["partition"],
                        "wal" => &["wal"],
                        "sled" => &["sled"],
                        "both" => &["wal", "sled"],
                        "all" => logs,
                        other => return Err(format!("no log is called `{other}`")),
                    }
                }
                other => return Err(format!("`{other}` is not known")),
            }
        }
        Ok(args)
    }

    /// Whether the arguments select this row of this log.
    pub fn selects(&self, log: &str, row: &str) -> bool {
        self.logs.contains(&log) && row.starts_with(&self.row)
    }
}
