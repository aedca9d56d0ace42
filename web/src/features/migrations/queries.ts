import { useEffect, useRef, useState } from 'react';
import { useMutation, useQueryClient } from '@tanstack/react-query';
import { api, readBody, readResult } from '~/api/client';
import { keys } from '~/api/keys';
import type { MigrationPlan, MigrationRequest, Operation } from '~/api/schema';
import { trackOperation } from '~/features/operations';
import { partsOf } from './model';

/**
 * Checks whether a migration is possible. The request is repeated while the server still tries the source's schema in a scratch server,
 * until the component unmounts. It contains a password, so `gcTime: 0` keeps it from staying in the cache.
 */
export function useCheckMigration(project: string) {
  const running = useRef<AbortController>(undefined);
  useEffect(() => {
    return () => running.current?.abort();
  }, []);
  return useMutation({
    mutationFn: (body: MigrationRequest) => {
      running.current = new AbortController();
      const { signal } = running.current;
      const check = async (): Promise<MigrationPlan> => {
        const plan = await readBody(
          api.POST('/api/v1/migrations/check', { params: { query: { project } }, body, signal }),
        );
        return plan.pending ? check() : plan;
      };
      return check();
    },
    gcTime: 0,
  });
}

/** `sent` counts bytes. The upload ends with the component that began it. */
export function useUploadDump(project: string, cluster: string) {
  const [sent, setSent] = useState(0);
  const running = useRef<AbortController>(undefined);
  useEffect(() => {
    return () => running.current?.abort();
  }, []);
  const upload = useMutation({
    mutationFn: async (file: Blob) => {
      running.current = new AbortController();
      const { signal } = running.current;
      for await (const body of partsOf(file)) {
        setSent(body.offset);
        await api.PUT('/api/v1/clusters/{id}/dump', {
          params: { path: { id: cluster }, query: { project } },
          body,
          signal,
        });
      }
      setSent(file.size);
    },
    gcTime: 0,
  });
  return { upload, sent };
}

export function useCutOver(project: string, cluster: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: (key: string) =>
      readResult(
        api.POST('/api/v1/clusters/{id}/cutover', {
          params: { path: { id: cluster }, query: { project }, header: { 'Idempotency-Key': key } },
        }),
      ),
    onSuccess: (operation) => trackOperation(client, project, operation),
  });
}

/** Starts a migration. `hash` is that of the plan which the check has returned. */
export function useStartMigration(project: string) {
  const client = useQueryClient();
  return useMutation({
    mutationFn: ({ key, hash, body }: { key: string; hash: string; body: MigrationRequest }) =>
      readBody(
        api.POST('/api/v1/migrations', {
          params: { query: { project }, header: { 'Idempotency-Key': key, 'If-Match': hash } },
          body,
        }),
      ),
    onSuccess: (operation) => {
      trackOperation(client, project, operation as Operation);
      return client.invalidateQueries({ queryKey: keys.lists(project, 'clusters') });
    },
    gcTime: 0,
  });
}
