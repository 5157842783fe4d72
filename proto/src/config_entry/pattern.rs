//! The regular expressions that the SDK, Envoy and gRPC all accept and read alike.
//!
//! The SDK uses the crate `regex`; the others use RE2, which has a smaller syntax. Envoy matches
//! bytes, not characters.

use regex::RegexBuilder;
use regex_syntax::ast::{
    AssertionKind, Ast, ClassSet, ClassSetItem, Flag, Flags, FlagsItemKind, GroupKind,
    HexLiteralKind, Literal, LiteralKind, Repetition, RepetitionKind, RepetitionRange, Span,
    parse::Parser,
};

use super::rules::{InvalidEntry, PATTERN_BYTES_MAX};

/// RE2's limit for the count of a repetition. The counts of nested repetitions are multiplied.
const RE2_REPETITIONS: u32 = 1000;
const ASCII_ONLY: &str =
    "Envoy matches bytes, so classes, escapes and repeated characters must be ASCII";

/// Checks that the SDK, Envoy and gRPC clients can all use a regular expression. Stored entries may
/// have others.
///
/// # Errors
/// Names the part of the pattern that one of them rejects or reads differently.
pub fn check_pattern(pattern: &str) -> Result<(), InvalidEntry> {
    let ast = Parser::new()
        .parse(pattern)
        .map_err(|error| InvalidEntry(error.to_string()))?;
    Source(pattern).check(&ast, RE2_REPETITIONS)?;
    // The SDK adds the anchors. Its size limit is stricter than RE2's memory limit.
    let compiled = RegexBuilder::new(&format!("^(?:{pattern})$"))
        .size_limit(PATTERN_BYTES_MAX)
        .build();
    compiled
        .map(drop)
        .map_err(|error| InvalidEntry(error.to_string()))
}

/// The text of a pattern. The parser limits nesting, and so the recursion of these methods.
struct Source<'a>(&'a str);

impl Source<'_> {
    fn text(&self, span: &Span) -> &str {
        &self.0[span.start.offset..span.end.offset]
    }

    fn require(&self, holds: bool, span: &Span, reason: &str) -> Result<(), InvalidEntry> {
        if holds {
            Ok(())
        } else {
            Err(InvalidEntry(format!(
                "`{:.64}` is not supported: {reason}",
                self.text(span)
            )))
        }
    }

    /// `repetitions` is the highest count that the enclosing repetitions leave.
    fn check(&self, ast: &Ast, repetitions: u32) -> Result<(), InvalidEntry> {
        let span = ast.span();
        match ast {
            Ast::Empty(_) | Ast::Dot(_) | Ast::ClassPerl(_) => Ok(()),
            Ast::Literal(literal) if literal.kind == LiteralKind::Verbatim => Ok(()),
            Ast::Literal(literal) => self.byte(literal),
            Ast::Flags(set) => self.flags(&set.flags),
            Ast::Assertion(assertion) => {
                use AssertionKind::{
                    EndLine, EndText, NotWordBoundary, StartLine, StartText, WordBoundary,
                };
                let known = [
                    StartLine,
                    EndLine,
                    StartText,
                    EndText,
                    WordBoundary,
                    NotWordBoundary,
                ];
                self.require(
                    known.contains(&assertion.kind),
                    span,
                    r"RE2 has only the word boundaries \b and \B",
                )
            }
            Ast::ClassUnicode(_) => self.require(false, span, ASCII_ONLY),
            Ast::ClassBracketed(class) => {
                let members = &self.text(span).as_bytes()[1 + usize::from(class.negated)..];
                let is_range = matches!(members, [b'-' | b']', b'-', _, _, ..]);
                self.require(
                    !is_range,
                    span,
                    "RE2 reads its start as a range; escape the hyphens",
                )?;
                match &class.kind {
                    ClassSet::Item(item) => self.member(item),
                    ClassSet::BinaryOp(_) => {
                        self.require(false, span, "RE2 has no operators &&, -- and ~~")
                    }
                }
            }
            Ast::Repetition(repetition) => self.repetition(repetition, repetitions),
            Ast::Group(group) => {
                match &group.kind {
                    GroupKind::CaptureIndex(_) => {}
                    GroupKind::NonCapturing(flags) => self.flags(flags)?,
                    GroupKind::CaptureName {
                        starts_with_p,
                        name,
                    } => {
                        let is_word = name
                            .name
                            .bytes()
                            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
                        let reason =
                            "name a group with (?P<name>, in letters, digits and underscores";
                        self.require(*starts_with_p && is_word, span, reason)?;
                    }
                }
                self.check(&group.ast, repetitions)
            }
            Ast::Alternation(all) => all
                .asts
                .iter()
                .try_for_each(|one| self.check(one, repetitions)),
            Ast::Concat(all) => all
                .asts
                .iter()
                .try_for_each(|one| self.check(one, repetitions)),
        }
    }

    fn repetition(&self, repetition: &Repetition, allowed: u32) -> Result<(), InvalidEntry> {
        use RepetitionRange::{AtLeast, Bounded, Exactly};
        let span = &repetition.span;
        match &*repetition.ast {
            Ast::Repetition(_) => {
                self.require(false, span, "RE2 needs a group around the inner repetition")?
            }
            Ast::Literal(literal) => self.byte(literal)?,
            _ => {}
        }
        let (count, plain) = match repetition.op.kind {
            RepetitionKind::Range(Exactly(count)) => (count, format!("{{{count}}}")),
            RepetitionKind::Range(AtLeast(count)) => (count, format!("{{{count},}}")),
            RepetitionKind::Range(Bounded(least, count)) => (count, format!("{{{least},{count}}}")),
            _ => return self.check(&repetition.ast, allowed),
        };
        let is_plain = self.text(&repetition.op.span).starts_with(&plain);
        self.require(
            is_plain,
            span,
            "RE2 reads a count with spaces or leading zeros as text",
        )?;
        self.require(
            count <= allowed,
            span,
            "RE2 repeats at most 1000 times, with nested counts multiplied",
        )?;
        self.check(&repetition.ast, allowed / count.max(1))
    }

    fn member(&self, item: &ClassSetItem) -> Result<(), InvalidEntry> {
        match item {
            ClassSetItem::Empty(_) | ClassSetItem::Ascii(_) | ClassSetItem::Perl(_) => Ok(()),
            ClassSetItem::Literal(literal) => self.byte(literal),
            ClassSetItem::Range(range) => {
                self.byte(&range.start).and_then(|()| self.byte(&range.end))
            }
            ClassSetItem::Unicode(_) => self.require(false, item.span(), ASCII_ONLY),
            ClassSetItem::Bracketed(_) => {
                self.require(false, item.span(), "RE2 has no nested classes")
            }
            ClassSetItem::Union(all) => all.items.iter().try_for_each(|one| self.member(one)),
        }
    }

    /// Checks a character that has to be one byte.
    fn byte(&self, literal: &Literal) -> Result<(), InvalidEntry> {
        if let LiteralKind::HexFixed(kind) | LiteralKind::HexBrace(kind) = &literal.kind {
            self.require(
                *kind == HexLiteralKind::X,
                &literal.span,
                r"RE2 writes character codes with \x",
            )?;
        }
        self.require(literal.c.is_ascii(), &literal.span, ASCII_ONLY)
    }

    fn flags(&self, flags: &Flags) -> Result<(), InvalidEntry> {
        flags.items.iter().try_for_each(|item| {
            let is_other = matches!(
                item.kind,
                FlagsItemKind::Flag(Flag::Unicode | Flag::CRLF | Flag::IgnoreWhitespace)
            );
            self.require(
                !is_other,
                &item.span,
                "RE2 has only the flags i, m, s and U",
            )
        })
    }
}
