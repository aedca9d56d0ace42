import { Button, Radio, Stack, Text } from '@mantine/core';
import type { Cluster } from '~/api/schema';
import { ChangeLink, FindMistakeButton, useNotableChanges } from '~/features/changes';
import { useHasKeys } from '~/features/clusters';
import { DialogFooter } from '~/shared/ui/DialogFooter';
import { Time } from '~/shared/ui/Time';
import type { Cause } from '../model';
import classes from './Restores.module.css';

interface Props {
  project: string;
  cluster: Cluster;
}

/** The first question of the restore dialog. It is optional: its answer only leads to the least destructive way. */
export function WhatHappened({
  project,
  cluster,
  cause,
  onChange,
}: Props & { cause?: Cause; onChange: (cause: Cause) => void }) {
  const hasKeys = useHasKeys(project, cluster);
  return (
    <section className={classes.part}>
      <h3 className={classes.legend} id="what-happened">
        What happened?
      </h3>
      <Radio.Group
        value={cause ?? null}
        onChange={(next) => onChange(next as Cause)}
        aria-labelledby="what-happened"
      >
        <div className={classes.causes}>
          <Radio
            value="mistake"
            label={`A wrong ${hasKeys ? 'command' : 'statement'} changed or deleted data`}
          />
          <Radio value="loss" label="The cluster has failed or lost its data" />
          <Radio value="copy" label="Nothing: I want a copy of its data" />
        </div>
      </Radio.Group>
    </section>
  );
}

/** So many of the newest notable changes are offered. */
const OFFERED = 5;

/** Takes the place of the restore form after a wrong statement, because an undo keeps the later writes. */
export function MistakeAdvice({ project, cluster, onClose }: Props & { onClose: () => void }) {
  const changes = useNotableChanges(project, cluster).changes.slice(0, OFFERED);
  return (
    <>
      <Text maw="80ch">
        You may not need a restore. Find the change and undo only that, so that all later writes
        stay. From there, you can also restore to the moment before it.
      </Text>
      {changes.length > 0 ? (
        <section aria-label="Latest notable changes">
          <h3 className={classes.legend}>Latest notable changes</h3>
          <Stack component="ul" gap="xs" className={classes.changes}>
            {changes.map((change) => (
              <li key={change.id}>
                <Time at={change.at} as="second" />:{' '}
                <ChangeLink project={project} change={change} />
                {change.undone_by ? ' (undone)' : ''}
              </li>
            ))}
          </Stack>
        </section>
      ) : null}
      <DialogFooter>
        <Button variant="default" onClick={onClose}>
          Cancel
        </Button>
        <FindMistakeButton project={project} cluster={cluster} variant="filled" />
      </DialogFooter>
    </>
  );
}
