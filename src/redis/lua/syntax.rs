//! Checks that a script is Lua 5.1, and rewrites it for Luau.
//!
//! Luau accepts more than Lua 5.1, and such scripts would not run on Redis. It also consults the budget only at calls
//! and loops. One operator can take milliseconds, because strings can have megabytes, so a long script without loops
//! could run for minutes. This parser therefore wraps expressions in calls of an identity function, the *checkpoint*.
//! Invariant:
//! * `checkpoints-are-near`: No path through a script has many more than [`OPERATIONS_MAX`] operations between two
//!   calls or loop iterations.
//!
//! Two more helpers restore Lua 5.1: one gives the operands of `..` their 14 digits, and one makes the table `arg`.

use super::lexer::{Edit, Kind, Lexer};

/// What the names of the helpers begin with. A script that could name one could also replace it.
const RESERVED: &[u8] = b"__synod_";
const PROLOGUE: &str = "local __synod_checkpoint, __synod_digits, __synod_arg = ... return function";
const CHECKPOINT: &str = " __synod_checkpoint(";
const DIGITS: &str = " __synod_digits(";
const ARG_TABLE: &str = " local arg = __synod_arg(...);";
const ARG_NIL: &str = " local arg;";
const OPERATIONS_MAX: usize = 8;
/// Maximum number of nested blocks and expressions, as in Lua 5.1.
const DEPTH_MAX: usize = 200;
/// Maximum number of levels of the syntax tree, in which each link of a chain such as `a + b + c` is one. Luau's compiler recurses
/// that deep, and limits only each chain by itself.
const HEIGHT_MAX: usize = 1000;
/// Maximum number of functions of a script. The time to compile them grows with the square of their number.
const FUNCTIONS_MAX: usize = 2000;
/// Maximum number of tokens of a script. Luau's compiler cannot be interrupted.
const TOKENS_MAX: u64 = 200_000;
/// How tightly a unary operator binds its operand.
const UNARY_PRIORITY: u8 = 8;

/// What a Lua text is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Chunk {
    Script,
    /// It registers functions, and has neither KEYS nor ARGV.
    Library,
}

impl Chunk {
    /// The name before a line number in an error.
    pub(super) fn name(self) -> &'static str {
        if self == Chunk::Script { "user_script" } else { "user_function" }
    }
}

/// A script as Luau source: a chunk that takes the helpers, and returns a function of KEYS and ARGV. It has the lines of
/// the script.
#[derive(Debug)]
pub(super) struct Rewritten {
    pub(super) source: Vec<u8>,
    pub(super) tokens: u64,
}

type Parsed<T = ()> = Result<T, String>;

/// Parses a script as Lua 5.1, and returns it as Luau source with the calls of the helpers inserted. The error is a
/// syntax error in the words of Lua 5.1.
pub(super) fn rewrite(chunk: Chunk, script: &[u8]) -> Parsed<Rewritten> {
    let lexer = Lexer::new(script);
    let function = Function { has_varargs: true, ..Function::default() };
    let mut parser = Parser { lexer, tokens: 0, functions: 0, depth: 0, height: 0, operations: 0, function };
    parser.advance()?;
    parser.block()?;
    if parser.lexer.kind != Kind::End {
        return Err(parser.lexer.error("'<eof>' expected"));
    }

    let mut edits = parser.lexer.edits;
    // Order the edits by position. At one position, a call that ends comes before one that begins. An outer call is
    // recorded after the inner ones but must open before them, hence the reversal before the stable sort.
    edits.reverse();
    edits.sort_by_key(|(offset, edit)| (*offset, *edit != Edit::Close));

    let mut source = Vec::from(PROLOGUE);
    let mut copied = 0;
    let tokens = parser.tokens + edits.len() as u64;
    source.extend_from_slice(if chunk == Chunk::Script { b"(KEYS, ARGV, ...) " } else { b"(...) " });
    for (offset, edit) in edits {
        source.extend_from_slice(&script[copied..offset]);
        let (text, replaced) = match edit {
            Edit::Insert(text) => (text, 0),
            Edit::Close => (")", 0),
            Edit::Replace(text) => (text, 1),
        };
        source.extend_from_slice(text.as_bytes());
        copied = offset + replaced;
    }

    source.extend_from_slice(&script[copied..]);
    source.extend_from_slice(b"\nend");
    Ok(Rewritten { source, tokens })
}

struct Parser<'a> {
    lexer: Lexer<'a>,
    tokens: u64,
    functions: usize,
    depth: usize,
    /// The height of the tree for what was parsed of the innermost block or expression.
    height: usize,
    /// The most operations since the last checkpoint, on any path to this place.
    operations: usize,
    function: Function,
}

/// The innermost function.
#[derive(Clone, Copy, Default)]
struct Function {
    has_varargs: bool,
    /// Whether `...` occurs in it.
    uses_varargs: bool,
    /// Whether the name `arg` occurs in it, or in a function within it.
    names_arg: bool,
    loops: usize,
}

/// What a chain of suffixes ends with.
#[derive(PartialEq, Eq)]
enum Suffixed {
    Variable,
    Call,
    Parentheses,
}

/// How tightly a binary operator binds to the left and to the right.
fn priorities(kind: Kind) -> Option<(u8, u8)> {
    let Kind::Fixed(operator) = kind else { return None };
    Some(match operator {
        "or" => (1, 1),
        "and" => (2, 2),
        "<" | ">" | "<=" | ">=" | "~=" | "==" => (3, 3),
        ".." => (5, 4),
        "+" | "-" => (6, 6),
        "*" | "/" | "%" => (7, 7),
        "^" => (10, 9),
        _ => return None,
    })
}

impl Parser<'_> {
    fn advance(&mut self) -> Parsed {
        self.tokens += 1;
        if self.tokens > TOKENS_MAX {
            return Err(self.lexer.error(&format!("the script exceeds the limit of {TOKENS_MAX} tokens")));
        }
        self.lexer.advance()
    }

    /// The current keyword or operator; empty for any other token.
    fn fixed(&self) -> &'static str {
        if let Kind::Fixed(text) = self.lexer.kind { text } else { "" }
    }

    fn accept(&mut self, text: &str) -> Parsed<bool> {
        if self.fixed() != text {
            return Ok(false);
        }
        self.advance()?;
        Ok(true)
    }

    fn expect(&mut self, text: &str) -> Parsed {
        if self.accept(text)? {
            Ok(())
        } else {
            Err(self.lexer.error(&format!("'{text}' expected")))
        }
    }

    fn close(&mut self, text: &str, opener: &str, line: usize) -> Parsed {
        if self.fixed() == text || line == self.lexer.line {
            return self.expect(text);
        }
        Err(self.lexer.error(&format!("'{text}' expected (to close '{opener}' at line {line})")))
    }

    fn name(&mut self) -> Parsed {
        match self.lexer.kind {
            Kind::Name if self.lexer.token().starts_with(RESERVED) => Err(self.lexer.error("reserved name")),
            Kind::Name => {
                self.function.names_arg |= self.lexer.token() == b"arg";
                self.advance()
            }
            _ => Err(self.lexer.error("'<name>' expected")),
        }
    }

    /// One or more items with commas between them.
    fn list(&mut self, item: fn(&mut Self) -> Parsed) -> Parsed {
        item(self)?;
        while self.accept(",")? {
            item(self)?;
        }
        Ok(())
    }

    /// Begins a block or an expression. Returns what [`Parser::ascend`] takes.
    fn descend(&mut self) -> Parsed<usize> {
        self.depth += 1;
        let outer = std::mem::take(&mut self.height);
        self.check_levels()?;
        Ok(outer)
    }

    fn ascend(&mut self, outer: usize) -> Parsed {
        self.depth -= 1;
        self.height = outer.max(self.height + 1);
        self.check_levels()
    }

    fn check_levels(&self) -> Parsed {
        if self.depth > DEPTH_MAX || self.height > HEIGHT_MAX {
            let line = self.lexer.line;
            return Err(format!("user_script:{line}: chunk has too many syntax levels"));
        }
        Ok(())
    }

    /// Makes the expression from `start` to here the argument of a helper.
    fn wrap(&mut self, start: usize, helper: &'static str) {
        self.lexer.edits.extend([(start, Edit::Insert(helper)), (self.lexer.previous.0, Edit::Close)]);
    }

    /// Wraps the expression from `start` to here if a checkpoint is due.
    fn checkpoint(&mut self, start: usize) {
        if self.operations >= OPERATIONS_MAX {
            self.wrap(start, CHECKPOINT);
            self.operations = 0;
        }
    }

    /// Parses code that may be skipped, so its checkpoints do not count for what follows.
    fn optional(&mut self, parse: impl FnOnce(&mut Self) -> Parsed) -> Parsed {
        let before = self.operations;
        parse(self)?;
        self.operations = self.operations.max(before);
        Ok(())
    }

    fn ends_block(&self) -> bool {
        self.lexer.kind == Kind::End || matches!(self.fixed(), "else" | "elseif" | "end" | "until")
    }

    fn block(&mut self) -> Parsed {
        let outer = self.descend()?;
        let mut is_last = false;
        while !is_last && !self.ends_block() {
            is_last = matches!(self.fixed(), "return" | "break");
            let highest = std::mem::take(&mut self.height);
            self.statement()?;
            self.height = self.height.max(highest);
            self.accept(";")?;
        }
        self.ascend(outer)
    }

    fn statement(&mut self) -> Parsed {
        let keyword = self.fixed();
        let line = self.lexer.line;
        if !matches!(keyword, "if" | "while" | "do" | "for" | "repeat" | "function" | "local" | "return" | "break") {
            return self.call_or_assignment();
        }

        self.advance()?;
        match keyword {
            "if" => self.branches()?,
            "do" => self.block()?,
            "while" | "for" | "repeat" => return self.repetition(keyword, line),
            "function" => return self.named_function(line),
            "local" => return self.local(),
            "return" if self.ends_block() || self.fixed() == ";" => return Ok(()),
            "return" => return self.list(Self::expression),
            // Only `break` is left.
            _ if self.function.loops == 0 => return Err(self.lexer.error("no loop to break")),
            _ => return Ok(()),
        }
        self.close("end", keyword, line)
    }

    fn branches(&mut self) -> Parsed {
        let mut most = 0;
        let mut links = 0;
        loop {
            self.expression()?;
            self.expect("then")?;
            let after_condition = self.operations;
            self.block()?;
            // Only one branch runs, so each starts from the count after its condition, and the highest count is kept.
            most = most.max(std::mem::replace(&mut self.operations, after_condition));
            if !self.accept("elseif")? {
                break;
            }
            links += 1;
        }

        if self.accept("else")? {
            self.block()?;
        }

        self.operations = self.operations.max(most);
        // In the syntax tree, each `elseif` is nested in the branch before it, and so adds a level.
        self.height += links;
        Ok(())
    }

    fn repetition(&mut self, keyword: &str, line: usize) -> Parsed {
        match keyword {
            "while" => {
                self.expression()?;
                self.expect("do")?;
            }
            "for" => {
                self.for_head()?;
                self.expect("do")?;
            }
            _ => {}
        }

        self.function.loops += 1;
        self.block()?;
        self.function.loops -= 1;

        if keyword == "repeat" {
            self.close("until", keyword, line)?;
            self.expression()?;
        } else {
            self.close("end", keyword, line)?;
        }

        // A `break` may have skipped the checkpoints of the body, so make one due at the next expression.
        self.operations = OPERATIONS_MAX;
        Ok(())
    }

    fn for_head(&mut self) -> Parsed {
        self.name()?;
        if self.accept("=")? {
            self.expression()?;
            self.expect(",")?;
            self.expression()?;
            return if self.accept(",")? { self.expression() } else { Ok(()) };
        }

        if !matches!(self.fixed(), "," | "in") {
            return Err(self.lexer.error("'=' or 'in' expected"));
        }
        while self.accept(",")? {
            self.name()?;
        }
        self.expect("in")?;
        self.list(Self::expression)
    }

    fn named_function(&mut self, line: usize) -> Parsed {
        self.name()?;
        while self.accept(".")? {
            self.name()?;
            self.height += 1;
        }
        if self.accept(":")? {
            self.name()?;
        }
        self.function_body(line)
    }

    fn local(&mut self) -> Parsed {
        if self.accept("function")? {
            self.name()?;
            return self.function_body(self.lexer.line);
        }
        self.list(Self::name)?;
        if self.accept("=")? { self.list(Self::expression) } else { Ok(()) }
    }

    /// Parses a function from its parameters to its `end`, and then restores the state of the enclosing function.
    fn function_body(&mut self, line: usize) -> Parsed {
        self.functions += 1;
        if self.functions > FUNCTIONS_MAX {
            let limit = format!("the script exceeds the limit of {FUNCTIONS_MAX} functions");
            return Err(self.lexer.error(&limit));
        }

        let outer_function = self.function;
        let outer_operations = self.operations;
        self.function = Function::default();
        self.operations = 0;

        self.expect("(")?;
        let mut has_more = self.fixed() != ")";
        while has_more {
            if self.accept("...")? {
                self.function.has_varargs = true;
                break;
            }
            if self.lexer.kind != Kind::Name {
                return Err(self.lexer.error("<name> or '...' expected"));
            }
            self.name()?;
            has_more = self.accept(",")?;
        }
        self.expect(")")?;

        let body = self.lexer.previous.0;
        self.block()?;
        let Function { has_varargs, uses_varargs, names_arg, .. } = self.function;
        if has_varargs && names_arg {
            // Lua 5.1 gives a function with `...` a local `arg`, which Luau lacks. It holds the extra arguments, unless
            // the function uses `...` itself.
            self.lexer.edits.push((body, Edit::Insert(if uses_varargs { ARG_NIL } else { ARG_TABLE })));
        }

        self.function = outer_function;
        self.operations = outer_operations;
        self.function.names_arg |= names_arg;
        self.close("end", "function", line)
    }

    fn call_or_assignment(&mut self) -> Parsed {
        let mut target = self.suffixed()?;
        if target == Suffixed::Call {
            return Ok(());
        }

        while target == Suffixed::Variable {
            if !self.accept(",")? {
                self.expect("=")?;
                return self.list(Self::expression);
            }
            target = self.suffixed()?;
        }
        Err(self.lexer.error("syntax error"))
    }

    fn expression(&mut self) -> Parsed {
        self.operand(0).map(drop)
    }

    /// Parses an expression whose operators bind more tightly than `limit`. Returns whether it is a string literal or a
    /// concatenation, and so certainly no number.
    fn operand(&mut self, limit: u8) -> Parsed<bool> {
        let outer = self.descend()?;
        let start = self.lexer.start;
        let mut is_text = self.lexer.kind == Kind::Literal { is_string: true };
        if matches!(self.fixed(), "not" | "-" | "#") {
            self.advance()?;
            self.operand(UNARY_PRIORITY)?;
            self.operations += 1;
        } else {
            self.simple()?;
        }
        self.checkpoint(start);

        while let Some((_, right)) = priorities(self.lexer.kind).filter(|(left, _)| *left > limit) {
            let is_logical = matches!(self.fixed(), "and" | "or");
            let is_concatenation = self.fixed() == "..";
            // An operand of `..` that may be a number goes through a helper, which formats it with the 14 digits of Lua
            // 5.1.
            if is_concatenation && !is_text {
                self.wrap(start, DIGITS);
            }

            self.advance()?;
            if is_logical {
                // The right side of `and` or `or` may not run, so a checkpoint within it cannot be relied on.
                self.optional(|parser| parser.operand(right).map(drop))?;
            } else {
                let right_start = self.lexer.start;
                if !self.operand(right)? && is_concatenation {
                    self.wrap(right_start, DIGITS);
                }
                self.operations += 1;
            }

            is_text = is_concatenation;
            self.height += 1;
            self.checkpoint(start);
        }

        self.ascend(outer)?;
        Ok(is_text)
    }

    fn simple(&mut self) -> Parsed {
        match self.lexer.kind {
            Kind::Literal { .. } | Kind::Fixed("nil" | "true" | "false") => self.advance(),
            Kind::Fixed("...") if self.function.has_varargs => {
                self.function.uses_varargs = true;
                self.operations += 1;
                self.advance()
            }
            Kind::Fixed("...") => Err(self.lexer.error("cannot use '...' outside a vararg function")),
            Kind::Fixed("{") => self.table(),
            Kind::Fixed("function") => {
                self.advance()?;
                self.function_body(self.lexer.line)
            }
            _ => self.suffixed().map(drop),
        }
    }

    fn suffixed(&mut self) -> Parsed<Suffixed> {
        let start = self.lexer.start;
        let line = self.lexer.line;
        let mut last = if self.lexer.kind == Kind::Name {
            self.name()?;
            Suffixed::Variable
        } else if self.accept("(")? {
            self.expression()?;
            self.close(")", "(", line)?;
            Suffixed::Parentheses
        } else {
            return Err(self.lexer.error("unexpected symbol"));
        };

        while matches!(self.lexer.kind, Kind::Fixed("." | "[" | ":" | "(" | "{") | Kind::Literal { is_string: true }) {
            self.checkpoint(start);
            last = self.suffix()?;
            self.height += 1;
            self.operations += 1;
        }
        Ok(last)
    }

    fn suffix(&mut self) -> Parsed<Suffixed> {
        if self.accept(".")? {
            self.name()?;
            return Ok(Suffixed::Variable);
        }
        if self.accept("[")? {
            self.expression()?;
            self.expect("]")?;
            return Ok(Suffixed::Variable);
        }

        if self.accept(":")? {
            self.name()?;
        }
        let line = self.lexer.line;
        match self.lexer.kind {
            Kind::Literal { is_string: true } => self.advance()?,
            Kind::Fixed("{") => self.table()?,
            Kind::Fixed("(") if line != self.lexer.previous.1 => {
                return Err(self.lexer.error("ambiguous syntax (function call x new statement)"));
            }
            Kind::Fixed("(") => {
                self.advance()?;
                if self.fixed() != ")" {
                    self.list(Self::expression)?;
                }
                self.close(")", "(", line)?;
            }
            _ => return Err(self.lexer.error("function arguments expected")),
        }
        Ok(Suffixed::Call)
    }

    fn table(&mut self) -> Parsed {
        let line = self.lexer.line;
        self.advance()?;
        while self.fixed() != "}" {
            if self.accept("[")? {
                self.expression()?;
                self.expect("]")?;
                self.expect("=")?;
            } else if self.lexer.kind == Kind::Name && self.lexer.peek()? == Kind::Fixed("=") {
                self.name()?;
                self.advance()?;
            }

            self.expression()?;
            if !self.accept(",")? && !self.accept(";")? {
                break;
            }
        }
        self.close("}", "{", line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewritten(script: &str) -> String {
        let source = String::from_utf8(rewrite(Chunk::Script, script.as_bytes()).unwrap().source).unwrap();
        let (_, body) = source.split_once("ARGV, ...) ").unwrap();
        body.trim_end_matches("\nend").replace(CHECKPOINT, "C(").replace(DIGITS, "D(")
    }

    #[test]
    fn every_path_has_a_checkpoint_after_eight_operations() {
        for (script, expected) in [
            ("return a+a+a+a+a+a+a+a", "return a+a+a+a+a+a+a+a"),
            ("return a+a+a+a+a+a+a+a+a+a", "return C(a+a+a+a+a+a+a+a+a)+a"),
            ("a.a.a.a.a.a.a.a.a.a = 1", "C(a.a.a.a.a.a.a.a.a).a = 1"),
            // The first checkpoint may be skipped, so the six operations before it still count.
            ("x = a.a.a.a.a.a.a and b.b.b x = c.c.c", "x = a.a.a.a.a.a.a and C(b.b.b) x = C(c.c.c)"),
            ("if a.a.a.a.a.a.a then x = b.b.b end x = c.c.c", "if a.a.a.a.a.a.a then x = C(b.b.b) end x = C(c.c.c)"),
            ("while a do break end return ...", "while a do break end return C(...)"),
        ] {
            assert_eq!(rewritten(script), expected);
        }
    }

    #[test]
    fn operands_of_a_concatenation_that_may_be_numbers_are_converted() {
        assert_eq!(rewritten("return a..'b'..1+2 ..f()"), "return D(a)..'b'..D(1+2) ..D(f())");
        assert_eq!(rewritten("return a.a.a.a.a.a.a.a..'b'"), "return C(D(a.a.a.a.a.a.a.a)..'b')");
        assert_eq!(rewritten("return a.a.a.a.a.a.a.a.a..'b'"), "return D(C(a.a.a.a.a.a.a.a.a))..'b'");
    }

    #[test]
    fn extensions_of_luau_are_syntax_errors() {
        for script in ["a += 1", "local a: number", "return `a`", "return 1_0", "return 0b1", "return 4 // 2"] {
            assert!(rewrite(Chunk::Script, script.as_bytes()).is_err(), "{script}");
        }
        assert!(rewrite(Chunk::Script, b"while a do continue end").is_err());
        assert!(rewrite(Chunk::Script, b"end, function()").is_err());
        assert!(rewrite(Chunk::Script, b"local __synod_checkpoint").is_err());
    }
}
