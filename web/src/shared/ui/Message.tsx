import { Fragment } from 'react';
import { markedSentence, markedText, piecesOf } from '~/shared/lib/localTimes';
import { CopyButton } from './CopyField';
import classes from './Message.module.css';

/** A sentence of the server. */
export function Message({ text }: { text: string }) {
  return <WithCommands text={markedSentence(text)} />;
}

/** A text of the server without a capital or a full stop. Commands that have no button are code that can be copied. */
export function WithCommands({ text }: { text: string }) {
  return piecesOf(markedText(text)).map((piece, n) => (
    <Fragment key={n}>
      {piece.kind === 'text' ? piece.text : <code className={classes.code}>{piece.text}</code>}
      {piece.kind === 'command' ? (
        <span className={classes.copy}>
          <CopyButton value={piece.text} what="command" />
        </span>
      ) : null}
    </Fragment>
  ));
}
