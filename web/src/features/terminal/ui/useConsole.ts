import { useCallback, useEffect, useRef, useState, type RefObject } from 'react';
import { useReducedMotion } from '@mantine/hooks';
import { useComputedColorScheme } from '@mantine/core';
import type { ConsoleOpened, ConsoleSaid } from '~/api/schema';
import { say } from '~/shared/lib/announce';
import { usePreference } from '~/shared/lib/preferences';
import { LineEditor, type Asked } from '../model/editor';
import { Link, type Place } from '../model/link';
import { Paper } from '../model/paper';
import { endSentence, greeting, type Ended } from '../model/words';
import type { Looks, Screen } from './screen';

export type State =
  | { is: 'closed' }
  | { is: 'opening' }
  | { is: 'open'; opened: ConsoleOpened; since: number; inTransaction: boolean }
  | { is: 'ended'; ended: Ended };

export interface Console {
  state: State;
  open: (place: Place) => void;
  close: () => void;
  clear: () => void;
  copy: () => void;
  /** Processes input as if it was typed into the terminal. */
  keys: (data: string) => void;
  /** Whether pasted lines still wait for their turn. */
  hasUnsentLines: () => boolean;
}

/**
 * Runs one console session at a time in the element `host`. It connects four parts: the `Screen` (xterm.js), the `LineEditor` (input), the
 * `Link` (WebSocket) and the `Paper` (output renderer). `leave` is called when the user presses F6. The screen keeps its text after the
 * session has ended.
 */
export function useConsole(
  host: RefObject<HTMLDivElement | null>,
  fontSize: number,
  leave: () => void,
): Console {
  const [state, setState] = useState<State>({ is: 'closed' });
  const parts = useRef<{ screen?: Screen; link?: Link; editor: LineEditor; paper: Paper }>({
    editor: new LineEditor(),
    paper: new Paper(),
  });
  // The screen outlives renders, so it gets the latest callback and appearance through refs.
  const latestLeave = useRef(leave);
  const looks = useLooks(fontSize);
  const latestLooks = useRef(looks);

  useEffect(() => {
    latestLeave.current = leave;
  });
  useEffect(() => {
    latestLooks.current = looks;
    // The page's CSS variables get their new colours only in the next frame.
    const frame = requestAnimationFrame(() => parts.current.screen?.look(looks));
    return () => cancelAnimationFrame(frame);
  }, [looks]);
  useEffect(() => {
    const session = parts.current;
    return () => {
      session.link?.close();
      session.screen?.dispose();
      session.link = session.screen = undefined;
    };
  }, []);

  const draw = useCallback(() => {
    const { screen, editor } = parts.current;
    if (screen && !editor.isBusy) screen.write(editor.draw(screen.columns));
  }, []);

  // Carries out what the editor asks for, and then redraws the input line.
  const perform = useCallback(
    (requests: readonly Asked[]) => {
      const { screen, link, editor } = parts.current;
      if (!screen || !link) return;
      for (const request of requests) {
        if (request.type === 'line') link.tell({ type: 'line', text: request.text });
        else if (request.type === 'cancel') link.tell({ type: 'cancel' });
        else if (request.type === 'clear') screen.clear();
        else link.close();
        if (request.type === 'line') screen.write(editor.leave(screen.columns));
        if (request.type === 'cancel') screen.write('^C\r\n');
      }
      draw();
    },
    [draw],
  );

  const keys = useCallback(
    (data: string) => {
      const { screen, editor, link } = parts.current;
      if (!screen || !link) return;
      // A line that ends in this input, such as a pasted one, is drawn before it is sent.
      const wasBusy = editor.isBusy;
      const requests = editor.keys(data);
      if (!wasBusy && editor.isBusy && requests.some((a) => a.type === 'line'))
        screen.write(editor.draw(screen.columns));
      perform(requests);
    },
    [perform],
  );

  // Handles a message of the server.
  const handleMessage = useCallback(
    (place: Place, message: ConsoleSaid) => {
      const { screen, editor, paper } = parts.current;
      if (!screen) return;
      if (message.type === 'opened') {
        screen.name(`Console of ${place.node}. Press F6 to leave the console.`);
        screen.lines(greeting(message));
        setState({ is: 'open', opened: message, since: Date.now(), inTransaction: false });
        say(`The console of ${place.node} is open`);
        screen.focus();
        return;
      }
      if (message.type === 'prompt') {
        const { in_transaction: inTransaction } = message;
        setState((now) =>
          now.is === 'open' && now.inTransaction !== inTransaction
            ? { ...now, inTransaction }
            : now,
        );
        const ahead = editor.ask(message.text);
        if (ahead.some((a) => a.type === 'line')) screen.write(editor.draw(screen.columns));
        perform(ahead);
        return;
      }
      screen.lines(paper.of(message));
      if (message.type === 'error') reportUnsent(editor, screen);
    },
    [perform],
  );

  // Loads the terminal's code, replaces all parts of an earlier session, and connects.
  const open = useCallback(
    (place: Place) => {
      setState({ is: 'opening' });
      const lost = () =>
        setState({
          is: 'ended',
          ended: { code: 'lost', reason: 'Mainstay is not responding. Databases keep running.' },
        });
      import('./screen').then(({ Screen }) => {
        const session = parts.current;
        if (!host.current) return;
        session.link?.close();
        session.screen?.dispose();
        session.editor = new LineEditor();
        session.paper = new Paper();
        session.screen = new Screen(
          host.current,
          `Console of ${place.node}`,
          latestLooks.current,
          keys,
          () => latestLeave.current(),
        );
        session.link = new Link(place, {
          said: (message) => handleMessage(place, message),
          ended: (ended) => {
            session.link = undefined;
            session.screen?.write('\r\n');
            reportUnsent(session.editor, session.screen);
            setState({ is: 'ended', ended });
            say(endSentence(ended), 'assertive');
          },
        });
      }, lost);
    },
    [host, keys, handleMessage],
  );

  const close = useCallback(() => parts.current.link?.close(), []);
  const clear = useCallback(() => {
    parts.current.screen?.clear();
    parts.current.screen?.focus();
  }, []);
  const copy = useCallback(() => {
    const text = parts.current.screen?.text();
    if (text === undefined) return;
    void navigator.clipboard.writeText(text).then(
      () => say('Copied'),
      () => say('The browser blocked access to the clipboard.'),
    );
  }, []);
  const hasUnsentLines = useCallback(
    () => parts.current.link !== undefined && parts.current.editor.hasUnsentLines,
    [],
  );
  return { state, open, close, clear, copy, keys, hasUnsentLines };
}

/** Discards the lines that were typed ahead, and says on the screen how many there were. */
function reportUnsent(editor: LineEditor, screen: Screen | undefined) {
  const forgotten = editor.forget();
  if (forgotten > 0)
    screen?.lines([`${forgotten} more ${forgotten === 1 ? 'line was' : 'lines were'} not sent.`]);
}

/** Returns the appearance settings as an object that stays the same until one of them, or the colour scheme, changes. */
function useLooks(fontSize: number): Looks {
  const scheme = useComputedColorScheme('light');
  const screenReader = usePreference('screenReader');
  const still = useReducedMotion();
  const [looks, setLooks] = useState<Looks & { scheme: string }>({
    fontSize,
    screenReader,
    still,
    scheme,
  });
  if (
    looks.fontSize !== fontSize ||
    looks.screenReader !== screenReader ||
    looks.still !== still ||
    looks.scheme !== scheme
  ) {
    setLooks({ fontSize, screenReader, still, scheme });
  }
  return looks;
}
