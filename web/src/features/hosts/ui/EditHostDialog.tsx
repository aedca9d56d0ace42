import { useState } from 'react';
import { Textarea, TextInput } from '@mantine/core';
import type { Host } from '~/api/schema';
import { useDraft } from '~/shared/lib/draft';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { errorAt } from '~/shared/ui/FieldError';
import { changeOf, draftOf, parseLabels, type Draft } from '../model';
import { useChangeHost } from '../queries';

export function EditHostDialog({
  project,
  host,
  onClose,
}: {
  project: string;
  host: Host;
  onClose: () => void;
}) {
  const [before] = useState(() => draftOf(host));
  const [draft, setDraft] = useDraft(`host-${host.id}`, before);
  const [tried, setTried] = useState(false);
  const act = useChangeHost(project, host.id);
  const { fault } = parseLabels(draft.labels);

  const field = (name: keyof Draft) => ({
    value: draft[name],
    onChange: (e: { currentTarget: { value: string } }) =>
      setDraft({ ...draft, [name]: e.currentTarget.value }),
    error: name === 'labels' && tried && fault ? fault : errorAt(act.error, name),
    autoComplete: 'off',
    spellCheck: false,
  });
  const save = () => {
    setTried(true);
    if (!fault) act.mutate(changeOf(before, draft), { onSuccess: onClose });
  };
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Edit ${before.name}`}
      action="Save"
      busy={act.isPending}
      error={act.error}
      onConfirm={save}
    >
      <TextInput label="Name" {...field('name')} />
      <TextInput
        label="Region"
        description="New nodes of a cluster are spread over regions. Existing nodes do not move."
        placeholder="eu-west"
        {...field('region')}
      />
      <Textarea
        label="Labels"
        description="One key=value on each line, for your own use."
        placeholder="rack=4"
        autosize
        minRows={2}
        maxRows={8}
        {...field('labels')}
      />
    </ConfirmDialog>
  );
}
