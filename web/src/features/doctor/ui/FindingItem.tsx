import { useState } from 'react';
import { TextInput } from '@mantine/core';
import type { Finding, FindingObject } from '~/api/schema';
import { linkOf } from '~/shared/lib/actions';
import { useDraft } from '~/shared/lib/draft';
import { plainText } from '~/shared/lib/messages';
import { useMay, useStanding } from '~/shared/lib/role';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { CopyField } from '~/shared/ui/CopyField';
import { ActError } from '~/shared/ui/ErrorCard';
import { errorAt } from '~/shared/ui/FieldError';
import { LinkButton } from '~/shared/ui/LinkButton';
import { ManualLink } from '~/shared/ui/ManualLink';
import { WithCommands } from '~/shared/ui/Message';
import { ActButton } from '~/shared/ui/RoleGate';
import { Time } from '~/shared/ui/Time';
import { headline, labelOf, nameOf, placeOf } from '../model';
import { useAcceptFinding, useReopenFinding } from '../queries';
import classes from './Doctor.module.css';

interface Props {
  project: string;
  finding: Finding;
}

/** One finding by its title. It opens to its remedy and a row for each object that it applies to; the next one to fix starts open. */
export function FindingItem({ project, finding: f, isNext }: Props & { isNext: boolean }) {
  const [toggled, setToggled] = useState<boolean>();
  const isOpen = toggled ?? isNext;
  const title = headline(f);
  const more = f.count - f.objects.length;
  return (
    <li aria-label={title}>
      <details open={isOpen} onToggle={(event) => setToggled(event.currentTarget.open)}>
        <summary className={classes.summary} data-state={f.state}>
          {title}
        </summary>
        {isOpen ? (
          <div className={classes.body}>
            {f.state === 'open' ? f.remedy : null} <ManualLink path={f.manual_path} />
            <ul className={classes.objects}>
              {f.objects.map((o) => (
                <ObjectRow key={o.name} project={project} finding={f} object={o} />
              ))}
              {more > 0 ? <li className={classes.dim}>And {more} more.</li> : null}
            </ul>
          </div>
        ) : null}
      </details>
    </li>
  );
}

/** One affected object, with a link to the page that fixes the finding and a button to accept or reopen it. */
function ObjectRow({ project, finding: f, object: o }: Props & { object: FindingObject }) {
  const [isAccepting, setIsAccepting] = useState(false);
  const reopen = useReopenFinding(project);
  const owner = useMay('owner');
  const admin = useMay('admin');
  const { administrator } = useStanding();
  const mayDecide =
    f.object_kind === 'host' || f.object_kind === 'installation' ? administrator : admin;
  const place = placeOf(f.code, project, o.name);
  const cluster = f.object_kind === 'cluster' ? o.name : undefined;
  // The link button is left out if the detail text already links to the same page.
  const isLinked = o.actions?.some((action) => linkOf(action, project, cluster)?.to === place?.to);
  const label = labelOf(f, o);
  return (
    <li className={classes.object} aria-label={label}>
      <span className={classes.about}>
        {label}:{' '}
        <span className={classes.dim}>
          <WithCommands text={`${o.detail}.`} actions={o.actions} cluster={cluster} />
        </span>
        {o.accepted ? (
          <>
            {' '}
            Accepted by {o.accepted.by} at <Time at={o.accepted.at} />
            {o.accepted.reason ? `: ${o.accepted.reason}` : '.'}
          </>
        ) : null}
      </span>
      {place && !isLinked ? (
        <LinkButton
          size="compact-sm"
          to={place.to}
          search={place.opens && owner ? { [place.opens]: true } : undefined}
        >
          {place.label}
        </LinkButton>
      ) : null}
      {mayDecide && f.state === 'accepted' ? (
        <ActButton
          variant="subtle"
          size="compact-sm"
          loading={reopen.isPending}
          onClick={() => reopen.mutate({ code: f.code, name: nameOf(f, o) })}
        >
          Reopen
        </ActButton>
      ) : null}
      {mayDecide && f.state !== 'accepted' ? (
        <ActButton variant="subtle" size="compact-sm" onClick={() => setIsAccepting(true)}>
          Accept…
        </ActButton>
      ) : null}
      {o.command && !place && !o.actions?.length ? (
        <div className={classes.command}>
          <CopyField command value={o.command} what="command" />
        </div>
      ) : null}
      <ActError error={reopen.error} />
      {isAccepting ? (
        <AcceptDialog
          project={project}
          finding={f}
          object={o}
          onClose={() => setIsAccepting(false)}
        />
      ) : null}
    </li>
  );
}

function AcceptDialog({
  project,
  finding: f,
  object: o,
  onClose,
}: Props & { object: FindingObject; onClose: () => void }) {
  const [reason, setReason] = useDraft(`accept-${f.code}-${nameOf(f, o)}`, '');
  const accept = useAcceptFinding(project);
  const confirm = () =>
    accept.mutate({ code: f.code, name: nameOf(f, o), reason }, { onSuccess: onClose });
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title="Accept this finding"
      action="Accept"
      busy={accept.isPending}
      error={accept.error}
      onConfirm={confirm}
    >
      <p style={{ margin: 0 }}>
        {labelOf(f, o)}: {f.state === 'open' ? f.title : plainText(o.detail, o.actions)}. The
        finding no longer counts until you reopen it. Your decision is recorded in the audit log.
      </p>
      <TextInput
        label="Reason (optional)"
        maxLength={500}
        value={reason}
        error={errorAt(accept.error, 'reason')}
        onChange={(event) => setReason(event.currentTarget.value)}
      />
    </ConfirmDialog>
  );
}
