import { Fragment } from 'react';
import { markedSentence, piecesOf } from '~/shared/lib/localTimes';
import { CopyButton } from './CopyField';
import classes from './Message.module.css';

/** A sentence of the server. */
export function Message({ text }: { text: string }) {
  return <WithCommands text={markedSentence(text)} />;
}

/** A text of the server as it is, with its commands as code that can be copied. */
export function WithCommands({ text }: { text: string }) {
  return piecesOf(text).map((piece, n) => (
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
