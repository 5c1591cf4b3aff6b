//! The results of a command's tests, from nextest's JUnit reports.

use std::fmt;
use std::path::Path;

use anyhow::{Context, Result};

/// Number of slowest tests that a report lists.
const SLOWEST_COUNT: usize = 20;
/// Tests that take less time are not worth listing.
const SLOW_S_MIN: f64 = 1.0;

/// The tests that have run. Displays the slowest tests and the failed tests.
#[derive(Default)]
pub struct Report {
    tests: Vec<Test>,
    /// Number of examples in doc comments that have passed. rustdoc reports no times.
    passed_doctests: usize,
}

struct Test {
    /// The test program and the test's path in it.
    name: String,
    duration_s: f64,
    has_passed: bool,
}

impl Report {
    /// Adds the tests of a JUnit file.
    ///
    /// # Errors
    /// When the file cannot be read or parsed.
    pub fn add_junit(&mut self, path: &Path) -> Result<()> {
        let read = || parse_junit(&std::fs::read_to_string(path)?);
        self.tests.extend(read().with_context(|| format!("cannot read {}", path.display()))?);
        Ok(())
    }

    pub fn add_passed_doctests(&mut self, count: usize) {
        self.passed_doctests += count;
    }

    /// Returns a line such as `12 passed, 0 failed`, unless no test has run.
    pub fn counts(&self) -> Option<String> {
        let failed = self.tests.iter().filter(|test| !test.has_passed).count();
        let passed = self.tests.len() - failed + self.passed_doctests;
        (passed + failed > 0).then(|| format!("{passed} passed, {failed} failed"))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut slowest =
            Vec::from_iter(self.tests.iter().filter(|test| test.duration_s >= SLOW_S_MIN));
        slowest.sort_by(|left, right| right.duration_s.total_cmp(&left.duration_s));
        slowest.truncate(SLOWEST_COUNT);
        let failed = Vec::from_iter(self.tests.iter().filter(|test| !test.has_passed));

        for (title, tests) in [("slowest tests", slowest), ("failed tests", failed)] {
            if !tests.is_empty() {
                writeln!(formatter, "\n== {title}")?;
            }
            for test in tests {
                writeln!(formatter, "{:>8.1} s  {}", test.duration_s, test.name)?;
            }
        }
        Ok(())
    }
}

fn parse_junit(xml: &str) -> Result<Vec<Test>> {
    let document = roxmltree::Document::parse(xml)?;
    let mut tests = Vec::new();
    for case in document.descendants().filter(|node| node.has_tag_name("testcase")) {
        let attribute =
            |name| case.attribute(name).with_context(|| format!("a test has no {name}"));
        let has_child = |name| case.children().any(|child| child.has_tag_name(name));
        tests.push(Test {
            name: format!("{} {}", attribute("classname")?, attribute("name")?),
            duration_s: attribute("time")?.parse()?,
            has_passed: !has_child("failure") && !has_child("error"),
        });
    }
    Ok(tests)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_slowest_and_failed_tests_and_counts_all() -> Result<()> {
        let xml = r#"<testsuites><testsuite name="core">
            <testcase name="fast" classname="core" time="0.010"/>
            <testcase name="slow" classname="core" time="2.500"/>
            <testcase name="broken" classname="core" time="0.200"><failure/></testcase>
            <testcase name="hanging" classname="core" time="9.000"><error/></testcase>
        </testsuite></testsuites>"#;
        let report = Report { tests: parse_junit(xml)?, passed_doctests: 3 };

        let expected = "\n== slowest tests\n     9.0 s  core hanging\n     2.5 s  core slow\n\
                        \n== failed tests\n     0.2 s  core broken\n     9.0 s  core hanging\n";
        assert_eq!(report.to_string(), expected);
        assert_eq!(report.counts().as_deref(), Some("5 passed, 2 failed"));
        Ok(())
    }
}
