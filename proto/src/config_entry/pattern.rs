//! The regular expressions that the SDK, Envoy and gRPC all accept and read alike.
//!
//! The SDK uses the crate `regex`; the others use RE2, which has a smaller syntax. Envoy matches
//! bytes, not characters.

use regex::RegexBuilder;
use regex_syntax::ast::{
    Assertion, AssertionKind, Ast, ClassBracketed, ClassSet, ClassSetItem, Flag, Flags,
    FlagsItemKind, Group, GroupKind, HexLiteralKind, Literal, LiteralKind, Repetition,
    RepetitionKind, RepetitionRange, Span, parse::Parser,
};

use super::rules::{InvalidEntry, PATTERN_BYTES_MAX};

/// RE2's limit for the count of a repetition. The counts of nested repetitions are multiplied.
const RE2_REPETITIONS: u32 = 1000;
const ASCII_ONLY: &str =
    "Envoy matches bytes, so classes, escapes and repeated characters must be ASCII";

/// Checks that the SDK, Envoy and gRPC clients can all use a regular expression. Stored entries may
/// contain patterns that fail this check.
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

    /// Checks that RE2 reads a node of the syntax tree, and all nodes below it, as `regex` does.
    ///
    /// `count_limit` is the highest repetition count that is still allowed inside the enclosing
    /// repetitions.
    fn check(&self, ast: &Ast, count_limit: u32) -> Result<(), InvalidEntry> {
        match ast {
            Ast::Empty(_) | Ast::Dot(_) | Ast::ClassPerl(_) => Ok(()),
            Ast::Literal(literal) if literal.kind == LiteralKind::Verbatim => Ok(()),
            Ast::Literal(literal) => self.check_single_byte(literal),
            Ast::Flags(set) => self.check_flags(&set.flags),
            Ast::Assertion(assertion) => self.check_assertion(assertion),
            Ast::ClassUnicode(_) => self.require(false, ast.span(), ASCII_ONLY),
            Ast::ClassBracketed(class) => self.check_class(class),
            Ast::Repetition(repetition) => self.check_repetition(repetition, count_limit),
            Ast::Group(group) => self.check_group(group, count_limit),
            Ast::Alternation(alternation) => self.check_all(&alternation.asts, count_limit),
            Ast::Concat(concat) => self.check_all(&concat.asts, count_limit),
        }
    }

    fn check_all(&self, asts: &[Ast], count_limit: u32) -> Result<(), InvalidEntry> {
        asts.iter().try_for_each(|ast| self.check(ast, count_limit))
    }

    fn check_assertion(&self, assertion: &Assertion) -> Result<(), InvalidEntry> {
        use AssertionKind::{
            EndLine, EndText, NotWordBoundary, StartLine, StartText, WordBoundary,
        };

        let is_supported = matches!(
            assertion.kind,
            StartLine | EndLine | StartText | EndText | WordBoundary | NotWordBoundary
        );
        self.require(
            is_supported,
            &assertion.span,
            r"RE2 has only the word boundaries \b and \B",
        )
    }

    /// Checks a class in brackets, such as `[^a-z]`.
    fn check_class(&self, class: &ClassBracketed) -> Result<(), InvalidEntry> {
        let span = &class.span;
        let opening_len = if class.negated { "[^".len() } else { "[".len() };
        let members = &self.text(span).as_bytes()[opening_len..];
        let starts_like_range = matches!(members, [b'-' | b']', b'-', _, _, ..]);
        self.require(
            !starts_like_range,
            span,
            "RE2 reads its start as a range; escape the hyphens",
        )?;

        match &class.kind {
            ClassSet::Item(item) => self.check_class_item(item),
            ClassSet::BinaryOp(_) => {
                self.require(false, span, "RE2 has no operators &&, -- and ~~")
            }
        }
    }

    fn check_group(&self, group: &Group, count_limit: u32) -> Result<(), InvalidEntry> {
        match &group.kind {
            GroupKind::CaptureIndex(_) => {}
            GroupKind::NonCapturing(flags) => self.check_flags(flags)?,
            GroupKind::CaptureName {
                starts_with_p,
                name,
            } => {
                let is_word = name
                    .name
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
                let reason = "name a group with (?P<name>, in letters, digits and underscores";
                self.require(*starts_with_p && is_word, &group.span, reason)?;
            }
        }

        self.check(&group.ast, count_limit)
    }

    /// Checks that a repetition in a user's pattern, such as `a*` or `(ab){2,5}`, means the same to
    /// RE2 (in Envoy and gRPC) as to the crate `regex` (in the SDK).
    ///
    /// `count_limit` is the highest count that is allowed here: RE2's limit of 1000, divided by the
    /// counts of the enclosing repetitions.
    fn check_repetition(
        &self,
        repetition: &Repetition,
        count_limit: u32,
    ) -> Result<(), InvalidEntry> {
        use RepetitionRange::{AtLeast, Bounded, Exactly};

        let span = &repetition.span;
        match &*repetition.ast {
            // `regex` accepts two operators in a row, as in `a**`, but RE2 does not.
            Ast::Repetition(_) => {
                self.require(false, span, "RE2 needs a group around the inner repetition")?;
            }
            // Envoy matches bytes, so it would repeat only the last byte of a non-ASCII character.
            Ast::Literal(literal) => self.check_single_byte(literal)?,
            _ => {}
        }

        // `canonical` is the only spelling of the operator that RE2 accepts: `{2}`, `{2,}` or
        // `{2,5}`. The text may continue with the `?` of a lazy repetition, hence `starts_with`.
        let (count, canonical) = match repetition.op.kind {
            RepetitionKind::Range(Exactly(count)) => (count, format!("{{{count}}}")),
            RepetitionKind::Range(AtLeast(count)) => (count, format!("{{{count},}}")),
            RepetitionKind::Range(Bounded(min, count)) => (count, format!("{{{min},{count}}}")),
            // `?`, `*` and `+` have no count.
            _ => return self.check(&repetition.ast, count_limit),
        };
        self.require(
            self.text(&repetition.op.span).starts_with(&canonical),
            span,
            "RE2 reads a count with spaces or leading zeros as text",
        )?;

        self.require(
            count <= count_limit,
            span,
            "RE2 repeats at most 1000 times, with nested counts multiplied",
        )?;
        self.check(&repetition.ast, count_limit / count.max(1))
    }

    /// Checks what stands between the brackets of a class.
    fn check_class_item(&self, item: &ClassSetItem) -> Result<(), InvalidEntry> {
        match item {
            ClassSetItem::Empty(_) | ClassSetItem::Ascii(_) | ClassSetItem::Perl(_) => Ok(()),
            ClassSetItem::Literal(literal) => self.check_single_byte(literal),
            ClassSetItem::Range(range) => {
                self.check_single_byte(&range.start)?;
                self.check_single_byte(&range.end)
            }
            ClassSetItem::Unicode(_) => self.require(false, item.span(), ASCII_ONLY),
            ClassSetItem::Bracketed(_) => {
                self.require(false, item.span(), "RE2 has no nested classes")
            }
            ClassSetItem::Union(union) => union
                .items
                .iter()
                .try_for_each(|item| self.check_class_item(item)),
        }
    }

    /// Checks a character that has to be one byte.
    fn check_single_byte(&self, literal: &Literal) -> Result<(), InvalidEntry> {
        if let LiteralKind::HexFixed(kind) | LiteralKind::HexBrace(kind) = &literal.kind {
            self.require(
                *kind == HexLiteralKind::X,
                &literal.span,
                r"RE2 writes character codes with \x",
            )?;
        }
        self.require(literal.c.is_ascii(), &literal.span, ASCII_ONLY)
    }

    fn check_flags(&self, flags: &Flags) -> Result<(), InvalidEntry> {
        for item in &flags.items {
            let is_unsupported = matches!(
                item.kind,
                FlagsItemKind::Flag(Flag::Unicode | Flag::CRLF | Flag::IgnoreWhitespace)
            );
            self.require(
                !is_unsupported,
                &item.span,
                "RE2 has only the flags i, m, s and U",
            )?;
        }
        Ok(())
    }
}
