//! Splits a Dockerfile into instructions.
//!
//! No crate does that for all Dockerfiles: `parse-dockerfile` 0.1.9 cannot read `RUN cat <<END`.

use mezzo_builds::BuildFailure;

use super::error::Error;
use super::words::{split_word, split_words};

const KEYWORDS: &str = "ADD ARG CMD COPY ENTRYPOINT ENV EXPOSE FROM HEALTHCHECK LABEL MAINTAINER \
                        ONBUILD RUN SHELL STOPSIGNAL USER VOLUME WORKDIR";
const DIRECTIVES: [&str; 3] = ["check", "escape", "syntax"];

/// One instruction, with its quotes and variables.
#[derive(Clone, Debug)]
pub struct Instruction {
    /// The number of its first line.
    pub line: usize,
    /// Its lines, joined and without comments.
    pub text: String,
    /// The first word, in capitals.
    pub keyword: String,
    /// The name and the value of each flag. A flag without `=` has the value `true`.
    flags: Vec<(String, String)>,
    /// The text after the flags.
    pub arguments: String,
    pub documents: Vec<HereDocument>,
}

#[derive(Clone, Debug)]
pub struct HereDocument {
    /// The word that announces the document, such as `<<-'END'`.
    pub marker: String,
    pub name: String,
    /// The lines as they are in the Dockerfile.
    pub source: String,
}

/// Returns the character that escapes and continues lines, which a comment at the top can change.
pub fn escape_character(dockerfile: &str) -> Result<char, BuildFailure> {
    for (line, number) in dockerfile.lines().zip(1..) {
        let directive = line.trim().strip_prefix('#').and_then(|text| text.split_once('='));
        let Some((name, value)) = directive else { break };

        match (name.trim().to_lowercase().as_str(), value.trim()) {
            ("escape", "`") => return Ok('`'),
            ("escape", "\\") => break,
            ("escape", value) => {
                return Err(Error::invalid("escape", value, "use \\ or `").at(number));
            }
            (name, _) if DIRECTIVES.contains(&name) => {}
            _ => break,
        }
    }
    Ok('\\')
}

/// Returns the instructions of a Dockerfile, or of a trigger of `ONBUILD`.
pub fn parse(dockerfile: &str, escape: char) -> Result<Vec<Instruction>, BuildFailure> {
    let mut lines = dockerfile.split_inclusive('\n').zip(1..);
    let mut instructions = Vec::new();

    while let Some((first, number)) = lines.find(|(line, _)| has_content(line)) {
        let mut rest = lines.by_ref().map(|(line, _)| line);
        let text = join_lines(first, &mut rest, escape);
        let instruction = Instruction::read(number, text, &mut rest, escape);
        instructions.push(instruction.map_err(|error| error.at(number))?);
    }
    Ok(instructions)
}

fn has_content(line: &str) -> bool {
    line.trim_start().chars().next().is_some_and(|first| first != '#')
}

fn join_lines<'a>(first: &'a str, rest: impl Iterator<Item = &'a str>, escape: char) -> String {
    let mut text = String::new();

    for line in [first].into_iter().chain(rest.filter(|line| has_content(line))) {
        match line.trim_end().strip_suffix(escape) {
            Some(start) if !start.ends_with(escape) => text += start,
            _ => {
                text += line;
                break;
            }
        }
    }
    text.trim().to_owned()
}

impl Instruction {
    /// Splits `text`, and takes its here-documents from `lines`.
    fn read<'a>(
        line: usize,
        text: String,
        lines: &mut impl Iterator<Item = &'a str>,
        escape: char,
    ) -> Result<Instruction, Error> {
        let (keyword, rest) = split_word(&text);
        let keyword = keyword.to_uppercase();
        if !KEYWORDS.split(' ').any(|known| known == keyword) {
            return Err(Error::UnknownInstruction(keyword));
        }
        let (flags, arguments) = split_flags(rest, escape);
        let arguments = arguments.to_owned();

        let mut documents = Vec::new();
        if takes_documents(&keyword, &arguments, escape) {
            for marker in markers(&arguments) {
                documents.push(HereDocument::read(marker, lines)?);
            }
        }
        Ok(Instruction { line, text, keyword, flags, arguments, documents })
    }

    /// Refuses all flags that are not `known`.
    pub fn check_flags(&self, known: &[&str]) -> Result<(), Error> {
        let unknown = self.flags.iter().find(|(name, _)| !known.contains(&name.as_str()));
        let Some((flag, _)) = unknown else { return Ok(()) };

        let remedy = match known {
            [] => "remove it".to_owned(),
            _ => format!("it has --{}", known.join(", --")),
        };
        Err(Error::UnknownFlag { keyword: self.keyword.clone(), flag: flag.clone(), remedy })
    }

    /// Returns the values of a flag that may be repeated.
    pub fn values(&self, flag: &str) -> impl Iterator<Item = &str> {
        self.flags.iter().filter(move |(name, _)| name == flag).map(|(_, value)| value.as_str())
    }

    /// Returns the value of a flag, unless it is missing or empty.
    pub fn value(&self, flag: &str) -> Option<&str> {
        self.values(flag).last().filter(|value| !value.is_empty())
    }

    pub fn switch(&self, flag: &str) -> Result<Option<bool>, Error> {
        self.value(flag).map(parse_switch).transpose()
    }

    /// Returns the arguments as a list, which is either JSON or separated by spaces.
    pub fn list(&self) -> Vec<String> {
        let words = || self.arguments.split_whitespace().map(str::to_owned).collect();
        json_list(&self.arguments).unwrap_or_else(words)
    }

    /// Returns the arguments, followed by the here-documents as a shell would read them.
    pub fn script(&self) -> String {
        let mut script = self.arguments.clone();
        for HereDocument { name, source, .. } in &self.documents {
            script += &format!("\n{source}{name}");
        }
        script
    }
}

pub fn json_list(text: &str) -> Option<Vec<String>> {
    serde_json::from_str(text).ok()
}

pub fn parse_switch(value: &str) -> Result<bool, Error> {
    match value.to_lowercase().as_str() {
        "true" | "1" => Ok(true),
        "false" | "0" => Ok(false),
        _ => Err(Error::invalid("value", value, "use true or false")),
    }
}

/// Returns the flags with which `text` begins, without their quotes, and the remaining text.
fn split_flags(mut text: &str, escape: char) -> (Vec<(String, String)>, &str) {
    let mut flags = Vec::new();

    while let Some(rest) = text.strip_prefix("--") {
        let mut characters = rest.chars();
        let mut flag = String::new();
        let mut quote = None;
        while let Some(character) = characters.next() {
            match character {
                _ if quote == Some(character) => quote = None,
                _ if character == escape => flag.extend(characters.next()),
                '"' | '\'' if quote.is_none() => quote = Some(character),
                _ if quote.is_none() && character.is_whitespace() => break,
                _ => flag.push(character),
            }
        }

        text = characters.as_str().trim_start();
        if flag.is_empty() {
            break;
        }
        let (name, value) = flag.split_once('=').unwrap_or((&flag, "true"));
        flags.push((name.to_owned(), value.to_owned()));
    }
    (flags, text)
}

fn takes_documents(keyword: &str, arguments: &str, escape: char) -> bool {
    let (keyword, arguments) = if keyword == "ONBUILD" {
        let (trigger, rest) = split_word(arguments);
        (trigger, split_flags(rest, escape).1)
    } else {
        (keyword, arguments)
    };
    ["ADD", "COPY", "RUN"].contains(&keyword.to_uppercase().as_str())
        && json_list(arguments).is_none()
}

/// Returns the words that announce here-documents.
fn markers(arguments: &str) -> Vec<String> {
    let mut words = split_words(arguments, '\\').into_iter();
    let mut markers = Vec::new();

    while let Some(word) = words.next() {
        let mut marker = word.to_owned();
        if word.trim_start_matches(char::is_numeric) == "<<" {
            marker = format!("{word} {}", words.next().unwrap_or_default());
        }

        // `<<<` begins a here-string, and `<< 2))` is a shift.
        let name = marker.trim_start_matches(char::is_numeric).strip_prefix("<<");
        let name = name.unwrap_or_default().trim_start_matches(['-', ' ']);
        if !name.is_empty() && !name.contains(['<', ')']) {
            markers.push(marker);
        }
    }
    markers
}

impl HereDocument {
    fn read<'a>(
        marker: String,
        lines: &mut impl Iterator<Item = &'a str>,
    ) -> Result<HereDocument, Error> {
        let (_, name) = marker.split_once("<<").unwrap_or_default();
        let name = name.strip_prefix('-').unwrap_or(name).trim().replace(['"', '\'', '\\'], "");
        let mut document = HereDocument { marker, name, source: String::new() };

        for line in lines {
            if document.without_indent(line).trim_end_matches(['\r', '\n']) == document.name {
                return Ok(document);
            }
            document.source += line;
        }
        Err(Error::Unclosed(format!("line {}", document.name)))
    }

    /// Returns the lines, without their leading tabs if the marker asks for that.
    pub fn text(&self) -> String {
        self.source.split_inclusive('\n').map(|line| self.without_indent(line)).collect()
    }

    /// Returns whether `COPY` replaces the variables in the document.
    pub fn has_variables(&self) -> bool {
        !self.marker.contains(['"', '\''])
    }

    fn without_indent<'a>(&self, line: &'a str) -> &'a str {
        if self.marker.contains("<<-") { line.trim_start_matches('\t') } else { line }
    }
}
