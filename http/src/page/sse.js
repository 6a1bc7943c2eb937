// Parses text/event-stream as the HTML standard defines it. Needs no document.

const LINE_END = /\r\n|\r|\n/g;

export class SseParser {
  #decoder = new TextDecoder(); // stores incomplete characters, and removes a byte order mark
  #line = ''; // the current line, which is incomplete
  #endedWithCr = false; // a line feed that follows belongs to the same line end
  #id = null;
  #type = '';
  #data = '';

  /** The pause before a reconnect that the server requested, in milliseconds, or null. */
  retry = null;

  /**
   * Parses the next bytes, which can end anywhere. Returns the complete messages as `{ id, type, data }`.
   * The `id` is null if the message has none.
   */
  push(bytes) {
    const messages = [];
    let text = this.#decoder.decode(bytes, { stream: true });
    if (text === '') return messages;
    if (this.#endedWithCr && text[0] === '\n') text = text.slice(1);
    let from = 0;
    for (const end of text.matchAll(LINE_END)) {
      this.#parseLine(this.#line + text.slice(from, end.index), messages);
      this.#line = '';
      from = end.index + end[0].length;
    }
    this.#line += text.slice(from);
    this.#endedWithCr = text.endsWith('\r');
    return messages;
  }

  #parseLine(line, messages) {
    if (line === '') {
      this.#dispatch(messages);
      return;
    }
    const colon = line.indexOf(':');
    if (colon === 0) return; // a comment
    const name = colon < 0 ? line : line.slice(0, colon);
    let value = colon < 0 ? '' : line.slice(colon + 1);
    if (value[0] === ' ') value = value.slice(1);
    this.#parseField(name, value);
  }

  #parseField(name, value) {
    if (name === 'data') this.#data += `${value}\n`;
    else if (name === 'event') this.#type = value;
    else if (name === 'id' && !value.includes('\0')) this.#id = value;
    else if (name === 'retry' && /^[0-9]+$/.test(value)) this.retry = Number(value);
  }

  #dispatch(messages) {
    if (this.#data !== '') {
      messages.push({ id: this.#id, type: this.#type || 'message', data: this.#data.slice(0, -1) });
    } else if (this.#id !== null && this.#type === '') {
      messages.push({ id: this.#id, type: 'strandline.live', data: '' }); // only a position
    }
    this.#id = null;
    this.#type = '';
    this.#data = '';
  }
}

/** Returns whether the message comes from the server itself. Events cannot have such a type. */
export function isNotice({ type }) {
  return type.startsWith('strandline.');
}
