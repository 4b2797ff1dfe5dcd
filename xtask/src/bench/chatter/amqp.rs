//! As much of AMQP 0-9-1 as it takes to count requests, and to ask one question of a broker that may not answer.

use std::io::{self, Read, Write};

/// What a client sends before its first frame.
pub const GREETING: &[u8; 8] = b"AMQP\0\0\x09\x01";
const METHOD: u8 = 1;
const END: u8 = 0xCE;

/// The next frame, with its head and its end.
pub fn read_frame(from: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut head = [0; 7];
    from.read_exact(&mut head)?;
    let [_, _, _, size @ ..] = head;
    let mut frame = head.to_vec();
    frame.resize(head.len() + u32::from_be_bytes(size) as usize + 1, 0);
    from.read_exact(&mut frame[head.len()..])?;
    Ok(frame)
}

/// The numbers of a frame's class and method, and its arguments.
pub fn method(frame: &[u8]) -> Option<((u8, u8), &[u8])> {
    match frame {
        [METHOD, _, _, _, _, _, _, 0, class, 0, method, arguments @ .., END] => {
            Some(((*class, *method), arguments))
        }
        _ => None,
    }
}

/// Logs in, and returns the number of consumers of the queue `celery`.
pub fn consumers(socket: &mut (impl Read + Write)) -> Option<usize> {
    socket.write_all(GREETING).ok()?;
    read_frame(socket).ok()?;
    let mut ask =
        |frames: &[Vec<u8>]| socket.write_all(&frames.concat()).and_then(|()| read_frame(socket)).ok();
    let tune = ask(&[frame(0, (10, 11), b"\0\0\0\0\x05PLAIN\0\0\0\x0c\0guest\0guest\x05en_US")])?;
    ask(&[frame(0, (10, 31), method(&tune)?.1), frame(0, (10, 40), b"\x01/\0\0")])?;
    ask(&[frame(1, (20, 10), b"\0")])?;
    let declared = ask(&[frame(1, (50, 10), b"\0\0\x06celery\x01\0\0\0\0")])?;
    ask(&[frame(0, (10, 50), b"\0\xc8\0\0\0\0\0")])?;
    let ((50, 11), arguments) = method(&declared)? else { return None };
    Some(u32::from_be_bytes(*arguments.last_chunk()?) as usize)
}

pub fn frame(channel: u8, (class, method): (u8, u8), arguments: &[u8]) -> Vec<u8> {
    let size = (arguments.len() as u32 + 4).to_be_bytes();
    [&[METHOD, 0, channel], &size[..], &[0, class, 0, method], arguments, &[END]].concat()
}
