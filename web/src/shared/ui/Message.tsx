import { Fragment, useContext, useState } from 'react';
import { Anchor } from '@mantine/core';
import { Link, useLocation, useParams } from '@tanstack/react-router';
import { isProblem } from '~/api/problem';
import type { Action } from '~/api/schema';
import { actionText, controlOf, leadsTo, linkOf, optionText } from '~/shared/lib/actions';
import {
  firstSentence,
  isCommand,
  piecesOf,
  sentenceOf,
  type Piece,
  type ServerText,
} from '~/shared/lib/messages';
import { useMay, useStanding } from '~/shared/lib/role';
import { HasControl } from './controlsInView';
import { CopyButton } from './CopyField';
import { LeaveDialog } from './leave';
import classes from './Message.module.css';

/** A sentence of the server, with a link for each of its actions. */
export function Message(message: ServerText) {
  return <Pieces pieces={sentenceOf(message)} cluster={message.cluster} />;
}

/** Like `Message`, but shows only the first sentence and the actions until the reader asks for more. */
export function BriefMessage(message: ServerText) {
  const [isExpanded, setIsExpanded] = useState(false);
  const first = firstSentence(message.text);
  if (first === message.text) return <Message {...message} />;
  return (
    <>
      <Message {...message} text={isExpanded ? message.text : first} />{' '}
      <Anchor
        component="button"
        type="button"
        inherit
        aria-expanded={isExpanded}
        onClick={() => setIsExpanded(!isExpanded)}
      >
        {isExpanded ? 'Less' : 'More'}
      </Anchor>
    </>
  );
}

/** Like `Message`, but adds no capital and no full stop, for use inside a line. */
export function WithCommands(message: ServerText) {
  return <Pieces pieces={piecesOf(message)} cluster={message.cluster} />;
}

/** Why a request failed, and what to do. */
export function ErrorMessage({ error, cluster }: { error: Error; cluster?: string }) {
  return isProblem(error) ? (
    <Message text={error.text} actions={error.actions} cluster={cluster} />
  ) : (
    <Message text={error.message} />
  );
}

function Pieces({ pieces, cluster }: { pieces: Piece[]; cluster: ServerText['cluster'] }) {
  return pieces.map((piece, n) => (
    <Fragment key={n}>
      {piece.kind === 'action' ? (
        <ActionLink action={piece.action} cluster={cluster} />
      ) : piece.kind === 'text' ? (
        piece.text
      ) : (
        <Code text={piece.text} />
      )}
    </Fragment>
  ));
}

function Code({ text }: { text: string }) {
  return (
    <>
      <code className={classes.code}>{text}</code>
      {isCommand(text) ? (
        <span className={classes.copy}>
          <CopyButton value={text} what="command" />
        </span>
      ) : null}
    </>
  );
}

/** Leads to the page or dialog of an action, and never performs it. An action that leads nowhere is shown as its command. */
function ActionLink({ action, cluster }: { action: Action; cluster: ServerText['cluster'] }) {
  const { project, administrator } = useStanding();
  const clusterOfPage = useParams({ strict: false, select: (params) => params.cluster });
  const leave = useContext(LeaveDialog);
  const control = controlOf(action);
  const link = linkOf(action, project, cluster ?? clusterOfPage);
  const mayOpen = useMay(link?.needs ?? 'viewer');
  const hasControl = useContext(HasControl);
  const isAtTarget = useLocation({ select: (location) => leadsTo(link, location) });
  // A control without a place is a field of the dialog that shows this message. A link to the present page can only close a dialog.
  const isInView = !control?.place || hasControl(action) || (isAtTarget && !leave);
  if (control && isInView) return actionText(action);
  if (!control || !link) return <Code text={action.command} />;
  if (link.isForAdministrators && !administrator)
    return `${actionText(action)} (ask an administrator)`;
  return (
    <>
      <Link
        to={link.to}
        search={(mayOpen ? link.search : undefined) as never}
        title={action.command}
        className={classes.action}
        onClick={leave}
      >
        {control.label}
      </Link>
      {optionText(control)}
    </>
  );
}
