import { useState } from 'react';
import { useQuery } from '@tanstack/react-query';
import type { DbUser } from '~/api/schema';
import { useEditDraft } from '~/shared/lib/draft';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { formFault, formOf, patchOf } from '../model';
import { changePlanQuery, type Place } from '../queries';
import type { Scope } from '../scopes';
import { ChangeDialog } from './dialogs';
import { useConsent } from './useConsent';
import { UserFields } from './UserFields';

/** The form, and then the server's plan for what was edited. */
export function EditUserDialog({
  project,
  cluster,
  scope,
  user,
  onClose,
}: Place & { scope: Scope; user: DbUser; onClose: () => void }) {
  const [form, setForm] = useEditDraft(`db-user-edit-${user.name}`, formOf(user));
  const [isReviewed, setReviewed] = useState(false);
  const patch = patchOf(user, form);
  // The plan is first requested without accepting vulnerabilities. If the server refuses it for that reason, the form stays open until the user
  // accepts them.
  const unaccepted = useQuery({
    ...changePlanQuery(project, cluster, { verb: 'set', name: user.name, patch }),
    enabled: isReviewed,
  });
  const consent = useConsent(unaccepted.error);
  const needsConsent = consent.isRefused && !consent.request.accept_vulnerabilities;
  const refusal = isReviewed && !consent.isRefused ? unaccepted.error : null;
  if (isReviewed && !needsConsent && !refusal)
    return (
      <ChangeDialog
        project={project}
        cluster={cluster}
        change={{ verb: 'set', name: user.name, patch: { ...patch, ...consent.request } }}
        onClose={onClose}
      />
    );
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Access and limits of ${user.name}`}
      action="Review change"
      blocked={Object.keys(patch).length > 0 ? formFault(form) : 'Nothing is changed yet.'}
      error={refusal}
      onConfirm={() => (refusal ? void unaccepted.refetch() : setReviewed(true))}
    >
      <UserFields
        project={project}
        cluster={cluster}
        scope={scope}
        form={form}
        error={refusal}
        onChange={(next) => {
          setForm(next);
          if (refusal) setReviewed(false);
        }}
      />
      {consent.field}
    </ConfirmDialog>
  );
}
