//! Finds the end of a JSON value without parsing it.

/// Length of the value with which the rest of an object begins.
pub(crate) fn length(text: &[u8]) -> Option<usize> {
    if !matches!(*text.first()?, b'"' | b'[' | b'{') {
        return text.iter().position(|byte| matches!(*byte, b',' | b'}'));
    }
    let (mut depth, mut bytes) = (0_usize, text.iter());
    loop {
        match *bytes.next()? {
            b'"' => loop {
                match *bytes.next()? {
                    b'"' => break,
                    b'\\' => {
                        bytes.next();
                    }
                    _ => {}
                }
            },
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth -= 1,
            _ => {}
        }
        if depth == 0 {
            return Some(text.len() - bytes.as_slice().len());
        }
    }
}
